//! Tells each source which columns and nested fields its readers use.
//!
//! Only `Calc` and `Union` can do with a part of a `ROW`. Rows in state are complete, so that they still equal their
//! retractions after a changed query has begun to read further fields.

use perennial_sql_expr::{DataType, Expr, ExprKind};

use super::exprs;
use crate::physical::{Operator, Step, Usage};
use crate::table::{ColumnKind, Table};

pub(super) fn narrow_sources(steps: &mut [Step]) {
    let mut usages: Vec<Vec<Usage>> = steps.iter().map(|step| vec![Usage::Unused; step.columns.len()]).collect();
    for step in steps.iter_mut().rev() {
        let mut output = usages.pop().unwrap_or_default();
        for input in &step.inputs {
            let Some(input) = usages.get_mut(*input) else { continue };
            match &step.operator {
                Operator::Calc(calc) => {
                    calc.filter.iter().for_each(|filter| mark(input, filter, Usage::Whole));
                    calc.projection.iter().zip(&output).for_each(|(expr, usage)| mark(input, expr, usage.clone()));
                }
                Operator::Union => input.iter_mut().zip(&output).for_each(|(usage, more)| widen(usage, more.clone())),
                _ => input.fill(Usage::Whole),
            }
        }
        if let Operator::Source(source) = &mut step.operator {
            mark_event_time(&mut output, &source.table);
            source.usage = output;
        }
    }
}

fn mark_event_time(columns: &mut [Usage], table: &Table) {
    let Some(watermark) = &table.watermark else { return };
    mark(columns, &watermark.expr, Usage::Whole);
    match table.columns.get(watermark.column).map(|column| &column.kind) {
        Some(ColumnKind::Computed(expr)) => mark(columns, expr, Usage::Whole),
        _ => mark(columns, &exprs::column(&table.fields(), watermark.column), Usage::Whole),
    }
}

/// Records what `expr` reads, given how much of its result is used.
fn mark(columns: &mut [Usage], expr: &Expr, usage: Usage) {
    match &expr.kind {
        ExprKind::Column(index) => {
            if let Some(column) = columns.get_mut(*index) {
                widen(column, usage);
            }
        }
        ExprKind::Field(row, index) => {
            let DataType::Row(fields) = &row.ty else { return mark(columns, row, Usage::Whole) };
            let fields = (0..fields.len()).map(|field| if field == *index { usage.clone() } else { Usage::Unused });
            mark(columns, row, Usage::Fields(fields.collect()));
        }
        ExprKind::Call("IS NULL", operands) => {
            for operand in operands {
                let presence = match &operand.ty {
                    DataType::Row(fields) => Usage::Fields(vec![Usage::Unused; fields.len()]),
                    _ => Usage::Whole,
                };
                mark(columns, operand, presence);
            }
        }
        _ => expr.operands().iter().for_each(|operand| mark(columns, operand, Usage::Whole)),
    }
}

fn widen(usage: &mut Usage, more: Usage) {
    match (usage, more) {
        (Usage::Whole, _) | (_, Usage::Unused) => {}
        (Usage::Fields(fields), Usage::Fields(more)) => {
            fields.iter_mut().zip(more).for_each(|(field, more)| widen(field, more));
        }
        (usage, more) => *usage = more,
    }
}
