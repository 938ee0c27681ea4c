//! `UNNEST`: a row for each element of a collection.

use perennial::{DataStream, UserError};
use perennial_sql_expr::{DataType, Evaluator, Row, Value};
use perennial_sql_planner::physical::{Operator, Step, Unnest};

use super::Context;
use super::paths::{Path, Reads, move_to};
use crate::rejects::Stage;

pub(crate) fn build(rows: &DataStream<Row>, spec: &Unnest, context: &Context<'_>) -> DataStream<Row> {
    let ty = &spec.collection.ty;
    let mut operands = Reads::default();
    operands.add(&spec.collection);
    let expansion = Expansion {
        unused: operands.0.into_iter().filter(|path| !is_read(context.steps, context.step, path)).collect(),
        collection: Evaluator::new(&spec.collection, context.settings),
        is_multiset: matches!(ty, DataType::Multiset(_)),
        has_rows: matches!(ty, DataType::Array(element) | DataType::Multiset(element) if matches!(**element, DataType::Row(_))),
        outer: spec.outer,
        width: context.step.columns.len(),
    };
    let rejector = context.input_rejector(Stage::Expression, 0);
    let expanded = rows.process(move |row: Row, out| {
        match expansion.collection.eval(&row.values) {
            Ok(collection) => expansion.expand(row, collection, out.records()),
            Err(error) => rejector.reject(&row, format_args!("the collection of UNNEST: {error}"), out)?,
        }
        Ok::<_, UserError>(())
    });
    context.rejecting(expanded.name(&context.name).uid(&context.step.uid))
}

/// Whether a later step may read this part of the output of `step`.
fn is_read(steps: &[Step], step: &Step, path: &[usize]) -> bool {
    let is_step = |input: &usize| steps.get(*input).is_some_and(|input| input.uid == step.uid);
    steps.iter().filter(|consumer| consumer.inputs.iter().any(is_step)).any(|consumer| {
        let Operator::Calc(calc) = &consumer.operator else { return true };
        let mut reads = Reads::default();
        calc.filter.iter().chain(&calc.projection).for_each(|expr| reads.add(expr));
        reads.overlaps(path)
    })
}

#[derive(Clone)]
struct Expansion {
    /// What only `collection` reads. A copy of it for each element would cost quadratic time and memory.
    unused: Vec<Path>,
    collection: Evaluator,
    is_multiset: bool,
    /// The elements are rows, whose fields become columns.
    has_rows: bool,
    outer: bool,
    /// The number of output columns.
    width: usize,
}

impl Expansion {
    fn expand(&self, mut row: Row, collection: Value, out: &mut Vec<Row>) {
        let emitted_before = out.len();
        for path in &self.unused {
            move_to(&mut row.values, path, &mut Value::Null);
        }
        match collection {
            Value::List(elements) => out.extend(elements.into_iter().map(|element| self.with_element(&row, element))),
            Value::Map(counts) if self.is_multiset => {
                for (element, count) in counts {
                    out.extend((0..count.as_int().unwrap_or(0)).map(|_| self.with_element(&row, element.clone())));
                }
            }
            Value::Map(entries) => {
                out.extend(entries.into_iter().map(|(key, value)| self.extended(&row, [key, value])))
            }
            _ => {}
        }
        if self.outer && out.len() == emitted_before {
            out.push(self.extended(&row, []));
        }
    }

    fn with_element(&self, row: &Row, element: Value) -> Row {
        match element {
            Value::List(fields) if self.has_rows => self.extended(row, fields),
            element => self.extended(row, [element]),
        }
    }

    fn extended(&self, row: &Row, appended: impl IntoIterator<Item = Value>) -> Row {
        let mut values = Vec::with_capacity(self.width);
        values.extend_from_slice(&row.values);
        values.extend(appended);
        values.resize(self.width, Value::Null);
        Row::new(row.kind, values)
    }
}
