//! Prepares a query for batch mode: its tables end, no state expires, and an aggregate or grouping set without keys always has a row.

use std::sync::Arc;

use perennial_sql_expr::{DataType, Expr, Field};

use super::exprs::{self, Columns};
use crate::SqlError;
use crate::logical::{Node, Output, Relation};
use crate::table::Connectors;

/// Fails if the input of a table cannot end.
pub(super) fn prepare(output: Output, connectors: &dyn Connectors) -> Result<Output, SqlError> {
    Ok(Output { query: rewrite(output.query, connectors)?, ..output })
}

fn rewrite(mut relation: Relation, connectors: &dyn Connectors) -> Result<Relation, SqlError> {
    relation.ttls = [None; 2];
    relation.inputs = relation.inputs.into_iter().map(|input| rewrite(input, connectors)).collect::<Result<_, _>>()?;
    match &mut relation.node {
        Node::Scan(table) => *table = Arc::new(connectors.bounded(table)?),
        Node::Aggregate { keys, calls, empty_sets } if keys.is_empty() || !empty_sets.is_empty() => {
            if let Some(input) = relation.inputs.pop() {
                // The definition of the state lists the placeholders' columns, and must not depend on unused ones.
                let operands = calls.iter_mut().flat_map(|call| call.arguments.iter_mut().chain(&mut call.filter));
                let references = Vec::from_iter(keys.iter_mut().chain(operands));
                let used = Vec::from_iter(Columns::from_iter(references.iter().map(|column| **column)));
                references.into_iter().for_each(|column| *column = used.partition_point(|other| *other < *column));
                // A placeholder is null in the new column, and also in the column of any `FILTER`.
                for call in calls {
                    call.filter.get_or_insert(used.len());
                }
                relation.inputs.push(with_placeholders(input, &used, keys.last().copied(), empty_sets));
            }
        }
        _ => {}
    }
    Ok(relation)
}

/// Selects the used columns and a column that is true. Then adds rows of nulls, which create the groups of an empty input: one row, or
/// one for each empty grouping set, with its number in `set_column`.
fn with_placeholders(input: Relation, used: &[usize], set_column: Option<usize>, empty_sets: &[Expr]) -> Relation {
    let span = input.span;
    let mut projection = Vec::from_iter(used.iter().map(|column| exprs::column(&input.columns, *column)));
    projection.push(exprs::boolean(true));
    let mut columns = Vec::from_iter(used.iter().map(|column| exprs::field(&input.columns, *column)));
    columns.push(Field::new("$is_input", DataType::Boolean));
    let nulls = Vec::from_iter(columns.iter().map(|column| exprs::null(&column.ty)));
    let placeholder = |number| {
        let value = |(column, null)| if Some(column) == set_column { number } else { null };
        Vec::from_iter(nulls.iter().enumerate().map(value).cloned())
    };
    let rows = if set_column.is_some() { empty_sets.iter().map(placeholder).collect() } else { vec![nulls.clone()] };
    let relation = |node, inputs| Relation { node, inputs, columns: columns.clone(), span, ttls: [None; 2] };
    let marked = relation(Node::Project(projection), vec![input]);
    relation(Node::Union, vec![marked, relation(Node::Values(rows), Vec::new())])
}
