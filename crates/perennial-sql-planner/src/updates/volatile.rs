//! The columns in which a replay can give a row another value.

use perennial_sql_expr::Expr;
use perennial_sql_expr::functions::is_deterministic;

use crate::physical::{AssignWindows, Operator, Step, Time, WindowAggregate, Windowing};
use crate::table::ColumnKind;

/// Whether a sink's primary key depends on the clock, on chance or on a lookup. A replay then writes other rows, and leaves the first ones.
pub(super) fn has_volatile_key(steps: &[Step], sink: &Step) -> bool {
    let Operator::Sink(table) = &sink.operator else { return false };
    let mut volatile: Vec<Vec<bool>> = Vec::new();
    for step in steps {
        let columns = volatile_columns(step, &inputs(&volatile, step));
        volatile.push(columns);
    }
    inputs(&volatile, sink).iter().any(|input| table.primary_key.iter().any(|column| is_set(input, *column)))
}

/// For each column of a step, whether a retraction may have another value there than its row, as with a Kafka offset or `NOW()`.
pub fn varying_columns(steps: &[Step], step: &Step) -> Vec<bool> {
    match &step.operator {
        Operator::Source(source) => source.table.columns.iter().map(|it| it.kind != ColumnKind::Physical).collect(),
        operator if operator.is_stateless() => {
            let inputs = step.inputs.iter().filter_map(|input| steps.get(*input));
            let inputs = Vec::from_iter(inputs.map(|input| varying_columns(steps, input)));
            volatile_columns(step, &Vec::from_iter(inputs.iter().map(Vec::as_slice)))
        }
        _ => vec![false; step.columns.len()],
    }
}

fn inputs<'a>(volatile: &'a [Vec<bool>], step: &Step) -> Vec<&'a [bool]> {
    step.inputs.iter().filter_map(|input| volatile.get(*input)).map(Vec::as_slice).collect()
}

fn is_set(columns: &[bool], column: usize) -> bool {
    columns.get(column) == Some(&true)
}

fn is_volatile(expr: &Expr, input: &[bool]) -> bool {
    let mut reads_volatile = false;
    expr.visit(&mut |part| reads_volatile |= part.as_column().is_some_and(|column| is_set(input, column)));
    reads_volatile || !is_deterministic(expr)
}

/// One flag for each column of a step, from those of its inputs.
fn volatile_columns(step: &Step, inputs: &[&[bool]]) -> Vec<bool> {
    let input = inputs.first().copied().unwrap_or_default();
    let select = |keys: &[usize]| Vec::from_iter(keys.iter().map(|key| is_set(input, *key)));
    // The first columns, and one flag for all others.
    let (mut columns, rest): (Vec<bool>, bool) = match &step.operator {
        Operator::Values(rows) => {
            let is_changing =
                |column: usize| rows.iter().filter_map(|row| row.get(column)).any(|expr| is_volatile(expr, &[]));
            ((0..step.columns.len()).map(is_changing).collect(), false)
        }
        Operator::Calc(calc) => (calc.projection.iter().map(|expr| is_volatile(expr, input)).collect(), false),
        Operator::Union => {
            ((0..input.len()).map(|column| inputs.iter().any(|input| is_set(input, column))).collect(), false)
        }
        Operator::Unnest(unnest) => (input.to_vec(), is_volatile(&unnest.collection, input)),
        Operator::AssignWindows(AssignWindows { time, .. }) => (input.to_vec(), *time == Time::Processing),
        Operator::Aggregate(aggregate) => (select(&aggregate.keys), false),
        Operator::WindowAggregate(WindowAggregate { aggregate, windowing }) => {
            let moves = match windowing {
                Windowing::Assign(_, time) => *time == Time::Processing,
                Windowing::Attached(start, _) => is_set(input, *start),
            };
            (select(&aggregate.keys), moves)
        }
        Operator::Match(_) => (Vec::new(), false),
        Operator::Lookup(_) => (input.to_vec(), true),
        _ => (inputs.concat(), false),
    };
    columns.resize(step.columns.len(), rest);
    columns
}
