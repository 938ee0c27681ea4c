//! Reads the values that conditions and measures use from the rows of a match.

use std::ops::ControlFlow::Continue;
use std::ops::Range;

use perennial_sql_expr::{DataType, EvalContext, EvalError, Evaluator, Field, Row, Value, overflow};
use perennial_sql_planner::pattern::{self, OperandKind, Position};
use perennial_sql_planner::physical::Settings;

use crate::operators::aggregate::{Aggregator, Multisets, Needs};
use crate::operators::rows::RowMap;

/// Rows of a partition, numbered consecutively in their order.
pub(super) type Rows = RowMap<u64, Row>;

/// The rows of a complete or partial match.
#[derive(Clone, Copy)]
pub(super) struct Run<'a> {
    pub(super) rows: &'a Rows,
    /// The number of its first row.
    pub(super) start: u64,
    /// The rows of each variable. Variables beyond the end have none.
    pub(super) counts: &'a [u64],
    /// The result of `MATCH_ROWTIME`.
    pub(super) time: i64,
}

impl Run<'_> {
    /// The numbers of a variable's rows, or of all rows.
    pub(super) fn range(self, variable: Option<usize>) -> Range<u64> {
        let after = |variables| self.start + self.counts.iter().take(variables).sum::<u64>();
        match variable {
            Some(index) => after(index)..after(index + 1),
            None => self.start..after(self.counts.len()),
        }
    }
}

enum Reader {
    Row(Position),
    /// With the type of its result.
    Aggregate(Aggregator, DataType, EvalContext),
    MatchTime,
}

struct Operand {
    variable: Option<usize>,
    reader: Reader,
    arguments: Vec<Evaluator>,
}

/// Compiled [`pattern::Operand`]s.
pub(super) struct Operands(Vec<Operand>);

impl Operands {
    pub(super) fn new(operands: &[pattern::Operand], settings: &Settings) -> Self {
        Self(operands.iter().map(|operand| Operand::new(operand, settings)).collect())
    }

    pub(super) fn append_values(&self, run: Run<'_>, values: &mut Vec<Value>) -> Result<(), EvalError> {
        self.0.iter().try_for_each(|operand| operand.append_value(run, values))
    }
}

impl Operand {
    fn new(spec: &pattern::Operand, settings: &Settings) -> Self {
        let reader = match &spec.kind {
            OperandKind::Row(position) => Reader::Row(*position),
            OperandKind::Aggregate(call) => {
                let fields = Vec::from_iter(spec.arguments.iter().map(|argument| Field::new("", argument.ty.clone())));
                let needs = Needs { retract: false, merge: false, exact: false };
                Reader::Aggregate(
                    Aggregator::new(std::slice::from_ref(call), &fields, needs),
                    call.ty.clone(),
                    settings.into(),
                )
            }
            OperandKind::MatchTime => Reader::MatchTime,
        };
        let arguments = spec.arguments.iter().map(|argument| Evaluator::new(argument, settings)).collect();
        Self { variable: spec.variable, reader, arguments }
    }

    fn append_value(&self, run: Run<'_>, values: &mut Vec<Value>) -> Result<(), EvalError> {
        let range = run.range(self.variable);
        match &self.reader {
            Reader::MatchTime => values.push(Value::timestamp(run.time)),
            Reader::Row(position) => {
                let row = row_at(range, *position).and_then(|number| run.rows.get(&number));
                let value = row.zip(self.arguments.first()).map(|(row, argument)| argument.eval(&row.values));
                values.push(value.transpose()?.unwrap_or_default());
            }
            Reader::Aggregate(aggregator, ty, context) => {
                let (mut group, mut sets) = (aggregator.group(), Multisets::default());
                let mut arguments = Vec::new();
                run.rows.scan::<(), EvalError>(range, |_, row| {
                    arguments.clear();
                    for argument in &self.arguments {
                        arguments.push(argument.eval(&row.values)?);
                    }
                    aggregator.add(&mut group, &arguments, &mut sets);
                    Ok(Continue(()))
                })?;
                aggregator.append_results(&group, &sets, values);
                let result = overflow::check(values.pop().unwrap_or_default(), ty, context)?;
                values.push(result);
            }
        }
        Ok(())
    }
}

fn row_at(range: Range<u64>, position: Position) -> Option<u64> {
    let number = match position {
        Position::First(offset) => range.start.checked_add(offset)?,
        Position::Last(offset) => range.end.checked_sub(offset)?.checked_sub(1)?,
    };
    range.contains(&number).then_some(number)
}
