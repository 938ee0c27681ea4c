//! Traces an error back to the part of the query that causes it.

use crate::calls::JoinKind;
use crate::physical::Operator;
use crate::plan::exprs;
use crate::plan::tree::Tree;
use crate::table::Table;
use crate::{Span, SqlError};

/// The first operator that produces updates, as the user wrote it.
pub(super) fn origin_of_updates(tree: &Tree) -> String {
    if let Some(input) = tree.inputs.iter().find(|input| input.is_updating()) {
        return origin_of_updates(input);
    }
    let origin = match &tree.operator {
        Operator::Source(source) => return format!("the table `{}`", source.table.name),
        Operator::Aggregate(_) => "an aggregation without a window",
        Operator::UpdatingOver(over) if over.last_rank.is_none() => {
            "an OVER window that is not ordered by an ascending time attribute"
        }
        Operator::Deduplicate(_) => "keeping the last row of each key",
        Operator::Join(join) if join.kind == JoinKind::Anti => "NOT IN, NOT EXISTS or EXCEPT",
        Operator::Join(_) => "an outer join without time bounds",
        _ => "a top-N without a window",
    };
    origin.to_owned()
}

pub(super) fn no_time_attribute(tree: &Tree, column: usize, user: &str, span: Span) -> SqlError {
    let name = exprs::field(&tree.columns, column).name;
    let hint = match declaration(tree, column) {
        Some((table, column)) => {
            let name = |column| exprs::field(&table.fields(), column).name;
            match &table.watermark {
                Some(watermark) => {
                    format!("the WATERMARK of `{}` is declared for the column `{}`", table.name, name(watermark.column))
                }
                None => {
                    format!("add `WATERMARK FOR {0} AS {0} - INTERVAL '5' SECOND` to `{1}`", name(column), table.name)
                }
            }
        }
        None => "use a column with a WATERMARK, `window_time` or PROCTIME(); expressions, regular joins, GROUP BY and \
            top-N turn a time attribute into an ordinary timestamp"
            .to_owned(),
    };
    SqlError::new(span, format!("{user} needs a time attribute, and `{name}` is not one")).hint(hint)
}

/// The timestamp column of a table that this column merely forwards.
fn declaration(tree: &Tree, column: usize) -> Option<(&Table, usize)> {
    let input = tree.inputs.first();
    match &tree.operator {
        Operator::Source(source) => tree.columns.get(column)?.ty.is_timestamp().then_some((&source.table, column)),
        // The `Calc` directly above a source defines its computed columns.
        Operator::Calc(calc) if !matches!(input?.operator, Operator::Source(_) | Operator::Normalize(_)) => {
            declaration(input?, calc.projection.get(column)?.as_column()?)
        }
        Operator::Calc(_) | Operator::Normalize(_) => declaration(input?, column),
        _ => None,
    }
}
