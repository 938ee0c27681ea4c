//! The columns that key the input of a lookup join, so that a rescale moves a waiting row to the subtask that gets its successors.

use perennial_sql_planner::calls::JoinKind;
use perennial_sql_planner::physical::{Operator, Step};
use perennial_sql_planner::table::Changes;

/// `None` if the rows of `input` have no order by key. Those of a source move with their split instead.
pub(super) fn of(input: &Step, steps: &[Step]) -> Option<Vec<usize>> {
    if input.changes != Changes::InsertOnly {
        // A retraction equals the row that it removes.
        return Some(Vec::from_iter(0..input.columns.len()));
    }
    let inherited = || of(steps.get(*input.inputs.first()?)?, steps);
    match &input.operator {
        Operator::Calc(calc) => {
            let position = |column| calc.projection.iter().position(|expr| expr.as_column() == Some(column));
            inherited()?.into_iter().map(position).collect()
        }
        Operator::Lookup(_) | Operator::Unnest(_) | Operator::AssignWindows(_) => inherited(),
        Operator::WindowAggregate(spec) => Some(Vec::from_iter(0..spec.aggregate.keys.len())),
        Operator::Match(spec) => Some(Vec::from_iter(0..spec.partition.len())),
        Operator::Over(spec) => Some(spec.partition.clone()),
        Operator::TopN(spec) => Some(spec.partition.clone()),
        Operator::Deduplicate(spec) => Some(spec.keys.clone()),
        Operator::TemporalSort(_) => Some(Vec::new()),
        Operator::Join(join) if !matches!(join.kind, JoinKind::Right | JoinKind::Full) => {
            Some(join.keys.iter().map(|key| key.left).collect())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_planner::Session;

    use super::*;
    use crate::job::only_insert;

    #[test]
    fn rows_are_keyed_as_the_operator_that_has_ordered_them() {
        let tables = "
            CREATE TABLE t (k INT, v INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen');
            CREATE TABLE o (a INT, b INT) WITH ('connector' = 'blackhole');";
        let windows =
            "FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY k, window_start, window_end";
        for (query, key) in [
            ("SELECT k, v FROM t".to_owned(), None),
            ("SELECT k, SUM(v) FROM t GROUP BY k".to_owned(), Some(vec![0, 1])),
            ("SELECT k, SUM(v) OVER (PARTITION BY k ORDER BY ts) FROM t".to_owned(), Some(vec![0])),
            (format!("SELECT SUM(v), k {windows}"), Some(vec![1])),
            (format!("SELECT SUM(v), MAX(v) {windows}"), None),
        ] {
            let script = format!("{tables} INSERT INTO o {query}");
            let steps = only_insert(&mut Session::new(), "test.sql", &script).unwrap().plan.steps;
            assert_eq!(of(&steps[steps.last().unwrap().inputs[0]], &steps), key, "{query}");
        }
    }
}
