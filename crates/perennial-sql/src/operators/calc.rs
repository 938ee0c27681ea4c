//! Filters and projections.

mod deferred;

use std::mem::take;

use perennial::operator::{Operator, OperatorSetup};
use perennial::{
    Collector, DataStream, FunctionInitializationContext, FunctionSnapshotContext, OutputTag, ProcessFunction,
    UserError,
};
use perennial_sql_expr::{EvalError, Evaluator, Expr, Row, RowKind, Scope, Value, Zone};
use perennial_sql_planner::physical::Calc;

use self::deferred::DeferredErrors;
use super::Context;
use super::paths::{Path, Reads, move_to, path};

/// Whether it only renames the columns of its input.
pub(crate) fn is_identity(calc: &Calc, input_width: usize) -> bool {
    calc.filter.is_none() && calc.projection.iter().map(Expr::as_column).eq((0..input_width).map(Some))
}

/// A `Calc` step.
#[derive(Clone, Copy)]
pub(crate) struct Spec<'a> {
    pub(crate) calc: &'a Calc,
    /// An error fails the job only if its row remains at the end. Until then, a value is null and a condition false.
    pub(crate) defers_errors: bool,
}

/// One operator for `calc` and for `siblings`, which read the same input: separate ones would each get a copy of every row.
/// Returns their outputs, that of `calc` first.
pub(crate) fn build(
    rows: &DataStream<Row>,
    calc: Spec<'_>,
    siblings: &[Spec<'_>],
    context: &Context<'_>,
) -> Vec<DataStream<Row>> {
    let zone = &context.settings.zone;
    let tags: Vec<OutputTag<Row>> = (0..siblings.len()).map(|index| OutputTag::new(&index.to_string())).collect();
    let operator = Calcs {
        main: Program::new(calc, zone),
        siblings: siblings.iter().map(|sibling| Program::new(*sibling, zone)).zip(tags.iter().cloned()).collect(),
        watermark: i64::MIN,
        errors: DeferredErrors::default(),
    };
    let name = if siblings.is_empty() {
        context.name.clone()
    } else {
        format!("{} and {} more", context.name, siblings.len())
    };
    let has_state = siblings.iter().chain([&calc]).any(|spec| spec.defers_errors);
    let setup = if has_state { OperatorSetup::new(&name) } else { OperatorSetup::new(&name).stateless() };
    let main = rows.transform(setup, operator).uid(&context.step.uid);
    [main.clone()].into_iter().chain(tags.iter().map(|tag| main.get_side_output(tag))).collect()
}

#[derive(Clone)]
struct Calcs {
    main: Program,
    siblings: Vec<(Program, OutputTag<Row>)>,
    watermark: i64,
    /// Those of all programs, so that their state does not depend on the order of the siblings.
    errors: DeferredErrors,
}

impl ProcessFunction<Row, Row> for Calcs {
    fn initialize_state(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        self.errors.restore(state)
    }

    fn snapshot_state(&mut self, state: &mut FunctionSnapshotContext) -> Result<(), UserError> {
        self.errors.snapshot(state);
        Ok(())
    }

    #[inline]
    fn process_element(&mut self, mut row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        let (watermark, errors) = (self.watermark, &mut self.errors);
        // The last program that accepts the row may consume it.
        let mut last = None;
        for (program, tag) in &mut self.siblings {
            if program.accepts(&row, watermark, errors)?
                && let Some((earlier, tag)) = last.replace((program, &*tag))
            {
                out.output(tag, earlier.project_copy(&row, errors)?);
            }
        }
        if self.main.accepts(&row, watermark, errors)? {
            if let Some((earlier, tag)) = last {
                out.output(tag, earlier.project_copy(&row, errors)?);
            }
            out.collect(self.main.project(row, errors)?);
        } else if let Some((program, tag)) = last {
            out.output(tag, program.project(row, errors)?);
        } else {
            Value::clear_all(&mut row.values);
        }
        Ok(())
    }
}

impl Operator<Row> for Calcs {
    fn on_watermark(&mut self, watermark: i64, _: &mut Collector<'_, Row>) -> Result<i64, UserError> {
        self.watermark = watermark;
        Ok(watermark)
    }

    fn finish(&mut self, _: &mut Collector<'_, Row>) -> Result<(), UserError> {
        Ok(self.errors.check()?)
    }
}

#[derive(Clone)]
struct Program {
    scope: Scope,
    filter: Option<Evaluator>,
    outputs: Vec<Output>,
    /// The outputs are the first columns of the input.
    is_prefix: bool,
    /// The allocation of the previous input row, for the next output row.
    spare: Vec<Value>,
    defers_errors: bool,
}

/// Returns the error of a change, unless it is deferred.
fn defer(defers_errors: bool, errors: &mut DeferredErrors, error: EvalError, kind: RowKind) -> Result<(), EvalError> {
    if defers_errors { errors.record(error, kind) } else { Err(error) }
}

#[derive(Clone)]
struct Output {
    evaluator: Evaluator,
    /// Where to move the value from, if no later output reads it.
    moved_from: Option<Path>,
}

impl Program {
    fn new(Spec { calc, defers_errors }: Spec<'_>, zone: &Zone) -> Self {
        let scope = Scope::new(calc.filter.iter().chain(&calc.projection));
        let mut read_later = Reads::default();
        let mut outputs = Vec::new();
        for expr in calc.projection.iter().rev() {
            let moved_from = path(expr).filter(|path| !read_later.overlaps(path));
            outputs.push(Output { evaluator: scope.compile(expr, zone), moved_from });
            read_later.add(expr);
        }
        outputs.reverse();
        Self {
            filter: calc.filter.as_ref().map(|filter| scope.compile(filter, zone)),
            scope,
            outputs,
            is_prefix: calc.projection.iter().enumerate().all(|(index, expr)| expr.as_column() == Some(index)),
            spare: Vec::new(),
            defers_errors,
        }
    }

    /// Begins a row, so it precedes each projection.
    #[inline(always)]
    fn accepts(&mut self, row: &Row, watermark: i64, errors: &mut DeferredErrors) -> Result<bool, EvalError> {
        self.scope.next_row(watermark);
        let Some(filter) = &self.filter else { return Ok(true) };
        let passes = self.scope.is_true(filter, &row.values);
        passes.or_else(|error| defer(self.defers_errors, errors, error, row.kind).map(|()| false))
    }

    fn project_copy(&mut self, row: &Row, errors: &mut DeferredErrors) -> Result<Row, EvalError> {
        let mut values = Vec::with_capacity(self.outputs.len());
        for output in &self.outputs {
            let value = self.scope.eval(&output.evaluator, &row.values);
            values
                .push(value.or_else(|error| defer(self.defers_errors, errors, error, row.kind).map(|()| Value::Null))?);
        }
        Ok(Row::new(row.kind, values))
    }

    #[inline(always)]
    fn project(&mut self, mut row: Row, errors: &mut DeferredErrors) -> Result<Row, EvalError> {
        let width = self.outputs.len();
        // Rows wait in exchanges, and sparse ones would push each other out of the caches.
        let fits = |values: &Vec<Value>| (width..=width + 2).contains(&values.capacity());
        if self.is_prefix && fits(&row.values) {
            row.values.truncate(width);
            return Ok(row);
        }
        let mut values = if fits(&self.spare) { take(&mut self.spare) } else { Vec::with_capacity(width) };
        values.extend((0..width).map(|_| Value::Null));
        for (output, slot) in self.outputs.iter().zip(&mut values) {
            match &output.moved_from {
                Some(path) => move_to(&mut row.values, path, slot),
                None => match self.scope.eval(&output.evaluator, &row.values) {
                    Ok(value) => slot.fill(value),
                    Err(error) => defer(self.defers_errors, errors, error, row.kind)?,
                },
            }
        }
        Value::clear_all(&mut row.values);
        self.spare = row.values;
        Ok(Row::new(row.kind, values))
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::{DataType, ExprKind, Field, functions};
    use perennial_test_seeds::seed_or;

    use super::*;

    #[test]
    fn moving_values_gives_the_same_row_as_copying_them() {
        let nested = Expr::column(1, DataType::Row(["a", "b"].map(|name| Field::new(name, DataType::Int)).into()));
        let field = |index| Expr { kind: ExprKind::Field(Box::new(nested.clone()), index), ty: DataType::Int };
        let plain = Expr::column(0, DataType::Int);
        let sum = functions::call("+", vec![plain.clone(), field(0)]).unwrap();
        let choices = [plain, field(0), field(1), sum, nested];
        let mut rng = fastrand::Rng::with_seed(seed_or(1));
        for _ in 0..300 {
            let projection = (0..rng.u8(..5)).map(|_| rng.choice(&choices).unwrap().clone()).collect();
            let spec = Spec { calc: &Calc { filter: None, projection }, defers_errors: false };
            let mut program = Program::new(spec, &Zone::default());
            for nested in [Value::Null, Value::List(vec![Value::Int(2), Value::Int(4)])] {
                let row = Row::insert(vec![Value::Int(1), nested]);
                let errors = &mut DeferredErrors::default();
                assert_eq!(program.project_copy(&row, errors).unwrap(), program.project(row, errors).unwrap());
            }
        }
    }
}
