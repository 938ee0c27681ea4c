//! Prepares a query for batch mode: its tables end, no state expires, and an aggregate or grouping set without keys always has a row.

use std::sync::Arc;

use perennial_sql_expr::{DataType, Expr, Field};

use super::exprs;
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
                // A placeholder is null in the new column, and also in the column of any `FILTER`.
                for call in calls {
                    call.filter.get_or_insert(input.columns.len());
                }
                relation.inputs.push(with_placeholders(input, keys.last().copied(), empty_sets));
            }
        }
        _ => {}
    }
    Ok(relation)
}

/// Appends a column that is true, and then adds rows of nulls, which create the groups of an empty input: one row, or one for each
/// empty grouping set, with its number in `set_column`.
fn with_placeholders(input: Relation, set_column: Option<usize>, empty_sets: &[Expr]) -> Relation {
    let span = input.span;
    let mut projection = exprs::identity(&input.columns);
    projection.push(exprs::boolean(true));
    let mut columns = input.columns.clone();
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
