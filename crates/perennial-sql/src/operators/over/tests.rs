use fastrand::Rng;
use perennial_sql_expr::Value;
use perennial_test_seeds::seeds;

use crate::operators::aggregate::model::{Aggregates, Ordered, Query, show};
use crate::operators::test_driver::{KEY, Table, apply, random_row, row, sorted, time};

/// Whether a frame includes a row that is this many rows and milliseconds before the current one.
type Includes = fn(i64, i64) -> bool;

const FRAMES: [(&str, Includes); 5] = [
    ("ROWS BETWEEN UNBOUNDED", |rows, _| rows >= 0),
    ("ROWS BETWEEN 0", |rows, _| rows == 0),
    ("ROWS BETWEEN 3", |rows, _| (0..=3).contains(&rows)),
    ("RANGE BETWEEN UNBOUNDED", |_, millis| millis >= 0),
    ("RANGE BETWEEN INTERVAL '2' SECOND", |_, millis| (0..=2000).contains(&millis)),
];

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn frames_equal_the_naive_result() {
    for (seed, (frame, includes)) in seeds(20).zip(FRAMES.into_iter().cycle()) {
        let rng = &mut Rng::with_seed(seed);
        let is_event_time = seed % 20 < 15;
        let aggregates = Aggregates::new(Ordered::WithoutDistinct);
        let mut query = Query::start(&format!(
            "SELECT k, n, t, {} FROM inserts WINDOW w AS (PARTITION BY k ORDER BY {} {frame} PRECEDING AND CURRENT ROW)",
            aggregates.sql(" OVER w"),
            if is_event_time { "t" } else { "p" },
        ));
        let mut input = Table::new();
        let mut output = Table::new();
        for step in 0..100 {
            let at = if is_event_time { (step / 3 + rng.i64(0..4)) * 1000 } else { step * 500 };
            let row = random_row(rng, at);
            input.push(row.values.clone());
            query.set_clock(step * 500);
            apply(&mut output, query.send(row));
            if rng.u8(..4) == 0 {
                apply(&mut output, query.watermark(step / 3 * 1000 - 1));
            }
            query.sometimes_restore(rng);
        }
        apply(&mut output, query.watermark(i64::MAX));

        input.sort_by_key(|row| (row[KEY].clone(), time(row)));
        let expected = (0..).zip(&input).map(|(index, current)| {
            let is_in_frame = |(other, row): &(i64, &Vec<Value>)| {
                row[KEY] == current[KEY] && includes(index - other, time(current) - time(row))
            };
            let rows: Table = (0..).zip(&input).filter(is_in_frame).map(|(_, row)| row.clone()).collect();
            aggregates.row(current, &rows)
        });
        assert_eq!(sorted(output), sorted(expected.collect()), "{frame}, seed {seed}");
    }
}

#[test]
fn late_rows_stay_late_after_a_restore() {
    for (preceding, expected) in [("UNBOUNDED", "+I[9]"), ("5", "+I[5] +I[13]")] {
        let script =
            format!("SELECT SUM(n) OVER (ORDER BY t ROWS BETWEEN {preceding} PRECEDING AND CURRENT ROW) FROM inserts");
        let mut query = Query::start(&script);
        query.send(row(1, 1, 10));
        assert_eq!(show(query.watermark(20)), "+I[1]");
        let mut query = query.change_to(&script).unwrap();
        for (number, time) in [(2, 10), (4, 20), (8, 21)] {
            query.send(row(1, number, time));
        }
        assert_eq!(show(query.watermark(30)), expected);
    }
}

#[test]
fn lag_counts_rows_of_equal_time() {
    let mut query = Query::start("SELECT LAG(n) OVER w, LAG(n, 2, -1) OVER w FROM inserts WINDOW w AS (ORDER BY t)");
    (1..=3).for_each(|number| _ = query.send(row(1, number, 10)));
    assert_eq!(show(query.watermark(10)), "+I[null, -1] +I[1, -1] +I[2, 1]");
}

#[test]
fn a_partition_expires_only_when_no_row_waits() {
    let mut query = Query::start("SET 'table.exec.state.ttl' = '1 s'; SELECT SUM(n) OVER (ORDER BY t) FROM inserts");
    query.send(row(1, 1, 10));
    query.set_clock(5_000);
    assert_eq!(show(query.watermark(10)), "+I[1]");
    query.set_clock(10_000);
    query.send(row(1, 2, 20));
    assert_eq!(show(query.watermark(20)), "+I[2]");
}
