//! `VALUES`.

use perennial::{DataStream, StreamExecutionEnvironment};
use perennial_sql_expr::{EvalError, Evaluator, Expr, Row};

use super::Context;

/// The expressions are evaluated when the job runs, so that `NOW()` and errors behave as in any other query.
pub(crate) fn build(env: &StreamExecutionEnvironment, rows: &[Vec<Expr>], context: &Context<'_>) -> DataStream<Row> {
    let compile = |row: &Vec<Expr>| row.iter().map(|expr| Evaluator::new(expr, context.settings)).collect();
    let rows: Vec<Vec<Evaluator>> = rows.iter().map(compile).collect();
    let indexes = env.from_collection(0..rows.len() as u64).name(&context.name).uid(&context.step.uid);
    context.definition.into_iter().for_each(|definition| _ = indexes.defined_as(definition));
    let evaluate = move |index: u64| {
        let values = rows.get(index as usize).into_iter().flatten().map(|value| value.eval(&[]));
        values.collect::<Result<_, EvalError>>().map(Row::insert)
    };
    indexes.try_map(evaluate).set_parallelism(1).name("Evaluate").uid(&format!("{}/evaluate", context.step.uid))
}
