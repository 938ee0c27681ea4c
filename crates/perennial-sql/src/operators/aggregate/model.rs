//! For tests: runs queries row by row, and computes every aggregate naively.

use std::collections::BTreeSet;

use fastrand::Rng;
use perennial::testing::Harness;
use perennial::{Collected, DataStream, JobError};
use perennial_sql_expr::{Row, RowKind, Value};
use perennial_sql_planner::physical::{Operator, Plan};
use perennial_sql_planner::table::{Changes, Connectors, Table};
use perennial_sql_planner::{Action, Session, SqlError};

use crate::operators::test_driver::NUMBER;
use crate::operators::{Context, calc};

/// They have the columns of [`test_driver::row`](crate::operators::test_driver::row).
const TABLES: &str = "
    SET 'table.exec.source.cdc-events-duplicate' = 'false';
    CREATE TABLE inserts (k INT, n INT, t TIMESTAMP(3), p AS PROCTIME(), WATERMARK FOR t AS t) WITH ('connector' = 'test');
    CREATE TABLE updates (k INT, n INT, t TIMESTAMP(3), WATERMARK FOR t AS t) WITH ('connector' = 'test');
    CREATE TABLE instants (k INT, n INT, t TIMESTAMP_LTZ(3), WATERMARK FOR t AS t) WITH ('connector' = 'test');";

struct TestConnector;

impl Connectors for TestConnector {
    fn source(&self, table: &Table) -> Result<Changes, SqlError> {
        Ok(if table.name.ends_with("updates") { Changes::Retract } else { Changes::InsertOnly })
    }

    fn sink(&self, _: &Table) -> Result<Changes, SqlError> {
        Ok(Changes::Retract)
    }

    fn lookup(&self, _: &Table) -> Result<(), SqlError> {
        Ok(())
    }
}

pub(crate) fn plan(script: &str) -> Plan {
    let mut session = Session::new();
    for statement in session.load("test.sql", &format!("{TABLES}\n{script}")).unwrap() {
        match session.execute(&statement, &TestConnector) {
            Ok(Action::Query(job)) => return job.plan,
            Ok(_) => {}
            Err(error) => panic!("{}", session.render(&error)),
        }
    }
    panic!("no query in {script}")
}

/// Builds a plan without branches, with `source` in place of its table. With mini-batches, it merges changes as a bounded job does.
pub(crate) fn build(plan: &Plan, source: &DataStream<Row>) -> Collected<Row> {
    let Plan { steps, settings, .. } = plan;
    let merges_changes = settings.skips_shown_changes;
    let rows = steps.iter().zip(&steps[1..]).fold(source.clone(), |rows, (input, step)| {
        let rejects = &crate::rejects::Rejects::default();
        let context = Context {
            inputs: vec![input],
            may_group_input: merges_changes,
            may_delay_results: merges_changes,
            ..Context::new(step, steps, settings, step.uid.clone(), rejects)
        };
        match &step.operator {
            Operator::Collect => rows,
            Operator::Calc(calc) => calc::build(
                &rows,
                calc::Spec { step, calc, settings: context.settings, defers_errors: false, ignored_in_deletions: None },
                &[],
                &context,
            )
            .remove(0),
            _ => crate::graph::operator(source.environment(), &[rows], &context).unwrap(),
        }
    });
    rows.collect()
}

pub(crate) struct Query {
    script: String,
    harness: Harness<Row>,
    output: Collected<Row>,
}

impl Query {
    pub(crate) fn start(script: &str) -> Self {
        let (harness, output) = Harness::new(|rows| build(&plan(script), rows)).unwrap();
        Self { script: script.to_owned(), harness, output }
    }

    /// Starts another query from a savepoint of this one.
    pub(crate) fn change_to(&mut self, script: &str) -> Result<Self, JobError> {
        let (harness, output) = Harness::restore(&self.harness.snapshot()?, |rows| build(&plan(script), rows))?;
        Ok(Self { script: script.to_owned(), harness, output })
    }

    pub(crate) fn sometimes_restore(&mut self, rng: &mut Rng) {
        if rng.u8(..60) == 0 {
            *self = self.change_to(&self.script.clone()).unwrap();
        }
    }

    /// Takes a savepoint, and returns what was emitted before its barrier.
    pub(crate) fn snapshot(&mut self) -> Vec<Row> {
        self.harness.snapshot().unwrap();
        self.output.take()
    }

    pub(crate) fn send(&mut self, row: Row) -> Vec<Row> {
        self.harness.process_element(row, 0).unwrap();
        self.output.take()
    }

    pub(crate) fn watermark(&mut self, time: i64) -> Vec<Row> {
        self.harness.process_watermark(time).unwrap();
        self.output.take()
    }

    pub(crate) fn set_clock(&mut self, time: i64) -> Vec<Row> {
        self.harness.set_processing_time(time).unwrap();
        self.output.take()
    }
}

/// Changes of integers and timestamps, such as `+I[1, null]`.
pub(crate) fn show(rows: Vec<Row>) -> String {
    let value = |value: &Value| match value.as_int().or(value.as_millis()) {
        Some(number) => number.to_string(),
        None => format!("{value:?}").to_lowercase(),
    };
    let row = |row: &Row| format!("{}[{}]", row.kind.symbol(), Vec::from_iter(row.values.iter().map(value)).join(", "));
    Vec::from_iter(rows.iter().map(row)).join(" ")
}

pub(crate) fn retraction(row: Row) -> Row {
    Row::new(RowKind::Delete, row.values)
}

type Naive = fn(&[i64]) -> Option<Value>;

/// `?` is the place of `DISTINCT`. The last four depend on the order of rows.
const FUNCTIONS: [(&str, Naive); 19] = [
    ("COUNT(?n)", |all| Some(Value::Int(all.len() as i64))),
    ("SUM(?n)", |all| sum(all).map(Value::Int)),
    ("SUM(?CAST(n AS DOUBLE))", |all| Some(Value::Float(sum(all)? as f64))),
    ("AVG(?n)", |all| Some(Value::Int(sum(all)? / all.len() as i64))),
    ("AVG(?CAST(n AS DECIMAL(5, 2)))", |all| {
        Some(Value::Decimal((sum(all)? as f64 * 1e6 / all.len() as f64).round() as i128))
    }),
    ("MIN(?n)", |all| all.iter().min().copied().map(Value::Int)),
    ("MAX(?n)", |all| all.iter().max().copied().map(Value::Int)),
    ("VAR_POP(?n)", |all| Some(Value::Int(variance(all, 0)? as i64))),
    ("VAR_SAMP(?CAST(n AS DOUBLE) + 1e12)", |all| variance(all, 1).map(Value::Float)),
    ("STDDEV_POP(?CAST(n AS DOUBLE))", |all| Some(Value::Float(variance(all, 0)?.sqrt()))),
    ("STDDEV_SAMP(?n)", |all| Some(Value::Int(variance(all, 1)?.sqrt() as i64))),
    ("PERCENTILE(?n, 0.5)", |all| percentile(all.to_vec(), 2)),
    ("PERCENTILE(?CAST(n AS DECIMAL(5, 2)), ARRAY[0.75, 0, 1])", |all| {
        [3, 0, 4].map(|quarters| percentile(all.to_vec(), quarters)).into_iter().collect::<Option<_>>().map(Value::List)
    }),
    ("PERCENTILE(?n, 0.25, n - 2)", |all| {
        percentile(all.iter().flat_map(|number| (2..*number).map(|_| *number)).collect(), 1)
    }),
    ("COLLECT(?n)", |all| {
        let count = |number| Value::Int(all.iter().filter(|other| *other == number).count() as i64);
        Some(Value::map(all.iter().map(|number| (Value::Int(*number), count(number))).collect()))
    }),
    ("FIRST_VALUE(?n)", |all| all.first().copied().map(Value::Int)),
    ("LAST_VALUE(?n)", |all| all.last().copied().map(Value::Int)),
    ("ARRAY_AGG(?n IGNORE NULLS)", |all| {
        (!all.is_empty()).then(|| Value::List(all.iter().copied().map(Value::Int).collect()))
    }),
    ("LISTAGG(?CAST(n AS STRING), '-')", |all| {
        Some(Value::String(all.iter().map(i64::to_string).reduce(|list, item| list + "-" + &item)?.into()))
    }),
];

fn sum(all: &[i64]) -> Option<i64> {
    (!all.is_empty()).then(|| all.iter().sum())
}

fn percentile(mut all: Vec<i64>, quarters: usize) -> Option<Value> {
    all.sort_unstable();
    let position = all.len().checked_sub(1)? * quarters;
    let (lower, upper) = (all[position / 4], all[position.div_ceil(4)]);
    Some(Value::Float(lower as f64 + (upper - lower) as f64 * (position % 4) as f64 / 4.0))
}

/// From the differences of all pairs, unlike the accumulator.
fn variance(all: &[i64], correction: usize) -> Option<f64> {
    let squares: i64 = all.iter().flat_map(|a| all.iter().map(move |b| (a - b).pow(2))).sum();
    (all.len() > correction).then(|| squares as f64 / (2 * all.len() * (all.len() - correction)) as f64)
}

/// Which aggregates can rely on the order of arrival.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Ordered {
    None,
    WithoutDistinct,
    All,
}

/// `COUNT(*)`, and each function with and without `DISTINCT` and `FILTER`.
pub(crate) struct Aggregates(Vec<(String, Naive)>);

impl Aggregates {
    pub(crate) fn new(ordered: Ordered) -> Self {
        let mut calls = Vec::new();
        for (distinct, needed) in [("", Ordered::WithoutDistinct), ("DISTINCT ", Ordered::All)] {
            for (call, naive) in &FUNCTIONS[..FUNCTIONS.len() - if ordered >= needed { 0 } else { 4 }] {
                calls
                    .extend(["", " FILTER (WHERE n > 1)"].map(|filter| (call.replace('?', distinct) + filter, *naive)));
            }
        }
        Self(calls)
    }

    /// The select list, with `suffix` after each call.
    pub(crate) fn sql(&self, suffix: &str) -> String {
        self.0.iter().fold(format!("COUNT(*){suffix}"), |list, (call, _)| format!("{list}, {call}{suffix}"))
    }

    /// `prefix`, then the results for these rows.
    pub(crate) fn row(&self, prefix: &[Value], rows: &[Vec<Value>]) -> Vec<Value> {
        let results = self.0.iter().map(|(call, naive)| {
            let mut seen = BTreeSet::new();
            let mut numbers: Vec<i64> = rows.iter().filter_map(|row| row[NUMBER].as_int()).collect();
            numbers.retain(|number| *number > 1 || !call.contains("FILTER"));
            numbers.retain(|number| seen.insert(*number) || !call.contains("DISTINCT"));
            naive(&numbers).unwrap_or_default()
        });
        prefix.iter().cloned().chain([Value::Int(rows.len() as i64)]).chain(results).collect()
    }
}
