//! Prepares a query for batch mode: its tables end, no state expires, and an aggregate without `GROUP BY` always has a row.

use std::sync::Arc;

use perennial_sql_expr::{DataType, Field};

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
        Node::Aggregate { keys, calls } if keys.is_empty() => {
            if let Some(input) = relation.inputs.pop() {
                // The placeholder is null in the new column, and also in the column of any `FILTER`.
                for call in calls {
                    call.filter.get_or_insert(input.columns.len());
                }
                relation.inputs.push(with_placeholder(input));
            }
        }
        _ => {}
    }
    Ok(relation)
}

/// Appends a column that is true, and then adds a row of nulls. That row creates the group of an empty input.
fn with_placeholder(input: Relation) -> Relation {
    let span = input.span;
    let mut projection = exprs::identity(&input.columns);
    projection.push(exprs::boolean(true));
    let mut columns = input.columns.clone();
    columns.push(Field::new("$is_input", DataType::Boolean));
    let nulls = columns.iter().map(|column| exprs::null(&column.ty)).collect();
    let relation = |node, inputs| Relation { node, inputs, columns: columns.clone(), span, ttls: [None; 2] };
    let marked = relation(Node::Project(projection), vec![input]);
    let placeholder = relation(Node::Values(vec![nulls]), Vec::new());
    relation(Node::Union, vec![marked, placeholder])
}
