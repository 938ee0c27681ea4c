//! How a lookup join keeps a waiting row ahead of its successors, which a rescale may send to another subtask.

use perennial_sql_planner::calls::JoinKind;
use perennial_sql_planner::physical::{Operator, Step};
use perennial_sql_planner::table::Changes;

/// Within which groups the input rows of a lookup join have an order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum InputOrder {
    /// A waiting row moves with its values in these columns.
    Key(Vec<usize>),
    /// The rows do not show their group. A waiting row moves with its Kafka partition, or else checkpoints wait for it.
    #[default]
    Unknown,
}

impl InputOrder {
    pub(super) fn of(input: &Step, steps: &[Step]) -> Self {
        of(input, steps).map_or(Self::Unknown, Self::Key)
    }
}

/// `None` if the rows of `input` have no key that orders them.
fn of(input: &Step, steps: &[Step]) -> Option<Vec<usize>> {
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
        for (query, order) in [
            ("SELECT k, v FROM t".to_owned(), InputOrder::Unknown),
            ("SELECT k, SUM(v) FROM t GROUP BY k".to_owned(), InputOrder::Key(vec![0, 1])),
            ("SELECT k, SUM(v) OVER (PARTITION BY k ORDER BY ts) FROM t".to_owned(), InputOrder::Key(vec![0])),
            (format!("SELECT SUM(v), k {windows}"), InputOrder::Key(vec![1])),
            (format!("SELECT SUM(v), MAX(v) {windows}"), InputOrder::Unknown),
            (format!("SELECT SUM(v), k + 1 {windows}"), InputOrder::Unknown),
            ("SELECT k, v FROM t UNION ALL SELECT v, k FROM t".to_owned(), InputOrder::Unknown),
            ("SELECT a.k, b.k FROM t a FULL JOIN t b ON a.k = b.k AND a.ts BETWEEN b.ts AND b.ts + INTERVAL '1' SECOND".to_owned(), InputOrder::Unknown),
        ] {
            let script = format!("{tables} INSERT INTO o {query}");
            let steps = only_insert(&mut Session::new(), "test.sql", &script).unwrap().plan.steps;
            assert_eq!(InputOrder::of(&steps[steps.last().unwrap().inputs[0]], &steps), order, "{query}");
        }
    }
}
