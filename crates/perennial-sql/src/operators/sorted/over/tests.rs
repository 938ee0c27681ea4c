//! Random changes against sorting all rows.

use std::collections::BTreeSet;

use fastrand::Rng;
use perennial::Record;
use perennial_sql_expr::{DataType, Row, SortField, Value};
use perennial_sql_planner::calls::{AggregateCall, AggregateFunction, Frame};
use perennial_test_seeds::{seed_or, seeds};

use super::{Aggregator, Needs, Order, OverFunction, PAUSE_MS_MAX, Partition, Phase, StoredRow};
use crate::operators::aggregate::model::{Aggregates, Ordered, Query, retraction, show};
use crate::operators::test_driver::{KEY, NUMBER, TIME, Table, apply, random_change, random_row, row, sorted, time};

/// Sends random changes. Between them, passes run, the job restarts, and the output is compared with the model's.
/// Returns whether any change had to wait.
fn check(script: &str, seed: u64, model: &dyn Fn(&Table) -> Table) -> bool {
    let rng = &mut Rng::with_seed(seed);
    let mut query = Query::start(script);
    let (mut input, mut output, mut clock) = (Table::new(), Table::new(), 0);
    let mut has_queued = false;
    for step in 0..70 {
        let rate = if script.contains("updates") { [0.2, 0.6][step / 45] } else { 0.0 };
        let old = rng.choice(&input).filter(|_| rng.f64() < rate);
        // Often after all other rows, where a scan continues.
        let at = if rng.bool() { step as i64 / 2 } else { rng.i64(0..8) } * 1000;
        let change = old.map_or_else(|| random_row(rng, at), |old| retraction(Row::insert(old.clone())));
        apply(&mut input, [change.clone()]);
        apply(&mut output, query.send(change));
        if rng.u8(..3) == 0 {
            clock += PAUSE_MS_MAX + 1000;
            let delayed = query.set_clock(clock);
            has_queued |= !delayed.is_empty();
            apply(&mut output, delayed);
            assert_eq!(sorted(output.clone()), sorted(model(&input)), "seed {seed}, step {step}: {script}");
        } else if rng.u8(..12) == 0 {
            // The clock starts at 0 again, so changes queue up. Their pass is then late, which makes the next pause long too.
            query = query.change_to(script).unwrap();
        }
    }
    apply(&mut output, query.watermark(i64::MAX));
    let last = random_row(rng, 0);
    input.push(last.values.clone());
    apply(&mut output, query.send(last));
    assert_eq!(sorted(output), sorted(model(&input)), "seed {seed}: {script}");
    has_queued
}

/// Whether a frame includes a row that is this many rows and milliseconds before the current one.
type Includes = fn(i64, i64) -> bool;

const FRAMES: [(&str, Includes); 7] = [
    ("ROWS UNBOUNDED PRECEDING", |rows, _| rows >= 0),
    ("ROWS CURRENT ROW", |rows, _| rows == 0),
    ("ROWS 4 PRECEDING", |rows, _| (0..=4).contains(&rows)),
    ("", |_, millis| millis >= 0),
    ("RANGE CURRENT ROW", |_, millis| millis == 0),
    ("RANGE INTERVAL '2' SECOND PRECEDING", |_, millis| (0..=2000).contains(&millis)),
    ("ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING", |_, _| true),
];

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn frames_follow_their_input() {
    let aggregates = Aggregates::new(Ordered::WithoutDistinct);
    let mut queued = 0;
    for (seed, (frame, includes)) in seeds(14).zip(FRAMES.into_iter().cycle()) {
        let (direction, sign) = if seed % 14 < 7 { ("ASC", 1) } else { ("DESC", -1) };
        let calls = aggregates.sql(" OVER w");
        let script =
            format!("SELECT k, n, t, {calls} FROM updates WINDOW w AS (PARTITION BY k ORDER BY t {direction} {frame})");
        queued += usize::from(check(&script, seed, &|input| {
            let mut rows = input.clone();
            rows.sort_by_key(|row| (row[KEY].clone(), sign * time(row)));
            let results = (0..).zip(&rows).map(|(index, current)| {
                let is_in_frame = |(other, row): &(i64, &Vec<Value>)| {
                    row[KEY] == current[KEY] && includes(index - other, sign * (time(current) - time(row)))
                };
                let frame: Table = (0..).zip(&rows).filter(is_in_frame).map(|(_, row)| row.clone()).collect();
                aggregates.row(current, &frame)
            });
            results.collect()
        }));
    }
    assert!(queued > 7, "too few changes waited to prove anything");
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn ranks_follow_their_input() {
    for seed in seeds(32) {
        let is_dense = seed & 1 == 0;
        let table = if seed & 2 == 0 { "updates" } else { "inserts" };
        let (order, columns) = if seed & 4 == 0 { ("n", &[NUMBER][..]) } else { ("t, n", &[TIME, NUMBER][..]) };
        let last = [None, Some(1), Some(3), Some(9)][seed as usize / 8 % 4];
        let function = if is_dense { "DENSE_RANK" } else { "RANK" };
        let limit = last.map(|last| format!("QUALIFY r <= {last}")).unwrap_or_default();
        let script =
            format!("SELECT k, n, t, {function}() OVER (PARTITION BY k ORDER BY {order}) AS r FROM {table} {limit}");
        let key = |row: &[Value]| Vec::from_iter(columns.iter().map(|column| row[*column].clone()));
        check(&script, seed, &|input| {
            let ranked = input.iter().filter_map(|row| {
                let partition = input.iter().filter(|other| other[KEY] == row[KEY]);
                let before = partition.map(|other| key(other)).filter(|other| *other < key(row));
                let rank = 1 + if is_dense { BTreeSet::from_iter(before).len() } else { before.count() };
                last.is_none_or(|last| rank <= last).then(|| [row.clone(), vec![Value::Int(rank as i64)]].concat())
            });
            ranked.collect()
        });
    }
}

#[test]
fn a_pass_survives_checkpoints_and_changes_between_its_calls() {
    let sum = AggregateCall {
        function: AggregateFunction::Sum,
        arguments: vec![NUMBER],
        distinct: false,
        filter: None,
        ty: DataType::Int,
        identity: "SUM(n)".to_owned(),
    };
    let function = OverFunction {
        aggregator: Aggregator::new(&[sum], &[], Needs { retract: true, merge: false, exact: true }),
        order: Order { fields: vec![SortField::ascending(NUMBER)], later_wins: false, takes_retractions: true },
        frame: Frame::Rows(Some(4)),
        last_rank: None,
        ttl_ms: None,
    };
    let rng = &mut Rng::with_seed(seed_or(0));
    let (mut state, mut input, mut applied, mut changes) =
        (Partition::default(), Table::new(), Table::new(), Vec::new());
    let mut output = Table::new();
    for _ in 0..300 {
        state.changes.insert(state.change_count, StoredRow::new(&random_change(rng, &mut input, 0.45)));
        state.change_count += 1;
        if state.phase == Phase::Idle {
            applied.clone_from(&input);
        }
        function.work(&mut state, &mut changes).unwrap();
        let mut bytes = Vec::new();
        state.encode(&mut bytes);
        state = Partition::decode(&mut bytes.as_slice()).unwrap();
        if state.phase == Phase::Idle {
            applied.sort_by_key(|row| row[NUMBER].clone());
            let expected = applied.iter().enumerate().map(|(index, row)| {
                let numbers = applied[index.saturating_sub(4)..=index].iter().filter_map(|row| row[NUMBER].as_int());
                [row.clone(), vec![numbers.reduce(|a, b| a + b).map_or(Value::Null, Value::Int)]].concat()
            });
            apply(&mut output, changes.drain(..));
            assert_eq!(sorted(output.clone()), sorted(expected.collect()));
        }
    }
}

/// A query whose last pass was due at 1,000 ms, and ended 100 ms later.
fn after_slow_pass(settings: &str) -> Query {
    let script = format!("{settings} SELECT n, SUM(n) OVER () FROM updates");
    let mut query = Query::start(&script);
    query.set_clock(1_000);
    assert_eq!(show(query.send(row(1, 8, 0))), "+I[8, 8]");
    // The clock starts at 0 again.
    let mut query = query.change_to(&script).unwrap();
    query.send(retraction(row(1, 8, 0)));
    query.send(row(1, 1, 0));
    assert_eq!(show(query.set_clock(1_100)), "-D[8, 8] +I[1, 1]");
    query
}

#[test]
fn changes_during_a_pause_are_applied_together() {
    let mut query = after_slow_pass("");
    for change in [row(1, 2, 0), row(1, 4, 0), retraction(row(1, 2, 0))] {
        assert_eq!(show(query.send(change)), "");
    }
    assert_eq!(show(query.set_clock(1_499)), "");
    assert_eq!(show(query.set_clock(1_500)), "-U[1, 1] +U[1, 5] +I[4, 5]");
}

#[test]
fn a_partition_expires_only_when_no_change_waits() {
    let mut query = after_slow_pass("SET 'table.exec.state.ttl' = '1 s';");
    query.send(row(1, 2, 0));
    assert_eq!(show(query.set_clock(10_000)), "-U[1, 1] +U[1, 3] +I[2, 3]");
    query.set_clock(11_000);
    assert_eq!(show(query.send(retraction(row(1, 2, 0)))), "");
    assert_eq!(show(query.send(row(1, 4, 0))), "+I[4, 4]");
}

#[test]
fn a_savepoint_of_other_results_is_refused() {
    let sum = "SELECT SUM(n) OVER (PARTITION BY k ORDER BY n ROWS 2 PRECEDING) FROM inserts";
    let rank = "SELECT k FROM inserts QUALIFY RANK() OVER (ORDER BY n) < 3";
    for (script, old, new) in [
        (sum, "SUM", "MAX"),
        (sum, "BY n", "BY n DESC"),
        (sum, "2 PRECEDING", "3 PRECEDING"),
        (sum, "inserts", "updates"),
        (rank, "RANK", "DENSE_RANK"),
        (rank, "< 3", "< 4"),
    ] {
        let mut query = Query::start(script);
        query.send(row(1, 5, 0));
        let error = query.change_to(&script.replace(old, new)).err().map(|error| perennial_types::error_chain(&error));
        assert!(error.as_ref().is_some_and(|error| error.contains("cannot be read")), "{script} with {new}: {error:?}");
    }
}
