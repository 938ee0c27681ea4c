//! Random inputs against sorting all rows.

use std::collections::BTreeMap;

use fastrand::Rng;
use perennial_sql_expr::{RowKind, SortField, Value};
use perennial_sql_planner::physical::{Operator, TopN, WindowEnd};
use perennial_sql_planner::table::Changes;
use perennial_test_seeds::seeds;

use crate::operators::test_driver::*;

fn random_top(rng: &mut Rng) -> TopN {
    let order = SortField { column: NUMBER, descending: true, nulls_first: false };
    let (first, last) = [(1, 1), (1, 5), (2, 2), (3, 7), (5, u64::MAX), (1, 0)][rng.usize(..11) / 2];
    let order = Vec::from_iter((rng.u8(..4) > 0).then_some(order));
    TopN { partition: vec![KEY], order, first, last, with_rank: rng.bool(), later_wins: rng.bool(), window: None }
}

fn model(top: &TopN, table: &Table) -> Table {
    let mut rows = table.clone();
    if top.later_wins {
        rows.reverse();
    }
    if !top.order.is_empty() {
        rows.sort_by(|a, b| b[NUMBER].cmp(&a[NUMBER]));
    }
    let mut ranks = BTreeMap::<Vec<Value>, u64>::new();
    rows.retain_mut(|row| {
        let rank = ranks.entry(top.partition.iter().map(|column| row[*column].clone()).collect()).or_default();
        *rank += 1;
        row.extend(top.with_rank.then_some(Value::Int(*rank as i64)));
        (top.first..=top.last).contains(rank)
    });
    sorted(rows)
}

#[test]
fn top_n_follows_its_input() {
    for seed in seeds(64) {
        let mut rng = Rng::with_seed(seed);
        let top = random_top(&mut rng);
        let (changes, rates) =
            if rng.bool() { (Changes::Retract, [0.2, 0.8]) } else { (Changes::InsertOnly, [0.0; 2]) };
        let mut driver = Setup::new(Operator::TopN(top.clone()), changes).start();
        let mut table = Table::new();
        for step in 0..100 {
            driver.send(0, random_change(&mut rng, &mut table, rates[step / 50]));
            if step == 40 && seed % 64 < 16 {
                driver.restart();
            }
            assert_eq!(driver.table(), model(&top, &table), "seed {seed}, step {step}: {top:?}");
        }
    }
}

#[test]
fn window_top_n_emits_complete_windows_and_drops_late_rows() {
    for seed in seeds(16) {
        let mut rng = Rng::with_seed(seed);
        let window = Some(WindowEnd { column: TIME, local: false });
        let top = TopN { partition: vec![KEY, TIME], window, ..random_top(&mut rng) };
        let mut driver = Setup::new(Operator::TopN(top.clone()), Changes::InsertOnly).start();
        let mut table = Table::new();
        for watermark in 0..80 {
            driver.watermark(watermark);
            if watermark == 40 {
                driver.restart();
            }
            let end = (watermark + rng.i64(10..30)) / 20 * 20;
            let row = random_row(&mut rng, end);
            table.extend((end - 1 > watermark).then(|| row.values.clone()));
            driver.send(0, row);
            let complete = table.iter().filter(|row| time(row) - 1 <= watermark).cloned().collect();
            assert_eq!(driver.table(), model(&top, &complete), "seed {seed}, watermark {watermark}");
        }
    }
}

#[test]
fn the_materializer_leaves_the_latest_row_of_each_key() {
    for seed in seeds(8) {
        let mut rng = Rng::with_seed(seed);
        let mut driver = Setup::new(Operator::Materialize(vec![KEY]), Changes::Retract).start();
        let mut table = Table::new();
        let mut sink = BTreeMap::new();
        for step in 0..120 {
            driver.send(0, random_change(&mut rng, &mut table, if step < 40 { 0.2 } else { 0.7 }));
            for change in driver.changes() {
                sink.remove(&change.values[KEY]);
                sink.extend((!change.kind.is_retraction()).then(|| (change.values[KEY].clone(), change.values)));
            }
            assert_eq!(sink, table.iter().map(|row| (row[KEY].clone(), row.clone())).collect(), "seed {seed}");
            if step == 40 {
                driver.restart();
            }
        }
    }
}

#[test]
fn the_sort_by_time_drops_only_rows_that_would_break_the_order() {
    for seed in seeds(8) {
        let mut rng = Rng::with_seed(seed);
        let order = [TIME, NUMBER].map(SortField::ascending).into();
        let mut driver = Setup::new(Operator::TemporalSort(order), Changes::InsertOnly).start();
        let mut waiting = Vec::new();
        let mut emitted_until = i64::MIN;
        for watermark in (0..100).step_by(5) {
            for _ in 0..rng.u8(..12) {
                let time = watermark + rng.i64(-8..8);
                let row = random_row(&mut rng, time);
                waiting.extend((time > emitted_until).then(|| row.clone()));
                driver.send(0, row);
            }
            if watermark == 50 {
                driver.restart();
            }
            driver.watermark(watermark);
            waiting.sort_by_key(|row| (time(&row.values), row.values[NUMBER].clone()));
            let due: Vec<_> = waiting.extract_if(.., |row| time(&row.values) <= watermark).collect();
            emitted_until = due.last().map_or(emitted_until, |row| time(&row.values));
            assert_eq!(driver.changes(), due, "seed {seed}, watermark {watermark}");
        }
    }
}

fn top_three() -> TopN {
    let order = vec![SortField::ascending(NUMBER)];
    TopN { partition: vec![KEY], order, first: 1, last: 3, with_rank: true, later_wins: false, window: None }
}

#[test]
fn the_retraction_of_an_expired_row_is_ignored() {
    for operator in [Operator::TopN(top_three()), Operator::Materialize(vec![KEY]), Operator::Normalize(vec![KEY])] {
        let mut driver = Setup { ttl_ms: Some(10), ..Setup::new(operator, Changes::Retract) }.start();
        let mut row = row(1, 1, 0);
        driver.send(0, row.clone());
        driver.set_clock(10);
        row.kind = RowKind::Delete;
        driver.send(0, row);
        assert_eq!(driver.changes().len(), 1);
    }
}

#[test]
fn a_savepoint_of_a_different_top_n_is_refused() {
    let setup = |top| Setup::new(Operator::TopN(top), Changes::InsertOnly);
    let mut driver = setup(top_three()).start();
    driver.send(0, row(1, 1, 0));
    let edits: [fn(&mut TopN); 7] = [
        |top| top.partition = vec![NUMBER],
        |top| top.order[0].column = TIME,
        |top| top.order[0].descending = true,
        |top| top.order[0].nulls_first = false,
        |top| top.first = 2,
        |top| top.last = 4,
        |top| top.later_wins = true,
    ];
    for edit in edits {
        let mut changed = top_three();
        edit(&mut changed);
        driver.assert_refuses(&setup(changed));
    }
    driver.assert_refuses(&Setup { changes: Changes::Retract, ..setup(top_three()) });
}
