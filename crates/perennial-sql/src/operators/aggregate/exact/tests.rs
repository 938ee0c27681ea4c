//! Sums, averages and variances of extreme numbers, compared with a model in fixed-point integers.

use std::collections::BTreeMap;

use fastrand::Rng;
use num_bigint::BigInt;
use perennial_sql_expr::{Row, Value};
use perennial_test_seeds::{seed_or, seeds};

use super::ExactSums;
use crate::operators::aggregate::model::{Query, retraction};
use crate::operators::test_driver::{NUMBER, Table, apply, time};

const TABLES: &str = "
    CREATE TABLE x_updates (k INT, n DOUBLE, t TIMESTAMP(3), WATERMARK FOR t AS t) WITH ('connector' = 'test');
    CREATE TABLE x_inserts (k INT, n DOUBLE, t TIMESTAMP(3), WATERMARK FOR t AS t) WITH ('connector' = 'test');";

const CALLS: [&str; 6] =
    ["SUM(n)", "AVG(n)", "SUM(DISTINCT n)", "SUM(TRY_CAST(n AS FLOAT))", "VAR_POP(n)", "STDDEV_SAMP(n)"];

/// Every `f64` is a whole number of units of 10 to the minus this.
const DIGITS: usize = 1074;

fn start(suffix: &str, rest: &str) -> Query {
    Query::start(&format!("{TABLES} SELECT {}{rest}", CALLS.map(|call| format!("{call}{suffix}")).join(", ")))
}

fn random_row(rng: &mut Rng, time: i64) -> Row {
    let sign = if rng.bool() { 1.0 } else { -1.0 };
    let number = match rng.u8(..24) {
        0 => f64::NAN,
        1 => sign * f64::INFINITY,
        2 => sign * f64::MAX,
        3 => sign * 5e-324,
        4..10 => sign * rng.f64() * 10f64.powi(rng.i32(-40..40)),
        10..16 => 1e15 + f64::from(rng.u8(..3)),
        _ => f64::from(rng.u8(..4)) / 10.0,
    };
    Row::insert(vec![Value::Int(rng.i64(..)), Value::Float(number), Value::timestamp(time)])
}

/// The standard library prints and parses with correct rounding.
fn fixed_point(number: f64) -> BigInt {
    format!("{number:.DIGITS$}").replace('.', "").parse().unwrap()
}

fn sum(numbers: &[f64]) -> f64 {
    if numbers.iter().any(|number| !number.is_finite()) {
        return numbers.iter().filter(|number| !number.is_finite()).sum();
    }
    let total: BigInt = numbers.iter().copied().map(fixed_point).sum();
    format!("{total}e-{DIGITS}").parse().unwrap()
}

/// The squared differences of all pairs.
fn spread(numbers: &[f64]) -> f64 {
    if numbers.iter().any(|number| !number.is_finite()) {
        return f64::NAN;
    }
    let differences = numbers.iter().enumerate().flat_map(|(index, a)| numbers[..index].iter().map(move |b| a - b));
    differences.map(|difference| difference * difference).sum()
}

/// A string marks an overflow.
#[track_caller]
fn assert_matches_model(results: &[Value], rows: &[Vec<Value>], seed: u64) {
    let numbers = Vec::from_iter(rows.iter().map(|row| float(&row[NUMBER])));
    let mut distinct = numbers.clone();
    distinct.sort_by_key(|number| Value::Float(*number));
    distinct.dedup_by_key(|number| Value::Float(*number));
    let fitting = numbers.iter().filter(|number| (**number as f32).is_finite() == number.is_finite());
    let narrow = Vec::from_iter(fitting.map(|number| f64::from(*number as f32)));
    let are_finite = numbers.iter().all(|number| number.is_finite());
    let count = numbers.len() as f64;
    let sums = [sum(&numbers), sum(&numbers) / count, sum(&distinct), f64::from(sum(&narrow) as f32)];
    for ((result, sum), terms) in results.iter().zip(sums).zip([&numbers, &numbers, &distinct, &narrow]) {
        let is_right = match result {
            Value::Null => terms.is_empty(),
            Value::String(_) => are_finite && sum.is_infinite(),
            _ => *result == Value::Float(sum) && sum.is_finite() == are_finite && !terms.is_empty(),
        };
        assert!(is_right, "seed {seed}: {result:?} of {terms:?}");
    }

    let spread = spread(&numbers);
    let variances = [spread / (count * count), (spread / (count * (count - 1.0))).sqrt()];
    for (result, expected) in results[4..].iter().zip(variances).take(numbers.len()) {
        let is_right = match result {
            Value::String(_) => are_finite && !expected.is_finite(),
            _ if are_finite => expected.is_finite() && (float(result) - expected).abs() <= 1e-13 * expected,
            _ => !float(result).is_finite(),
        };
        assert!(is_right, "seed {seed}: {result:?} of {numbers:?}");
    }
}

fn float(value: &Value) -> f64 {
    if let Value::Float(number) = value { *number } else { panic!("{value:?} is no float") }
}

/// Inserts or retracts a row of `input`, which stays small enough to be free of NaN at times.
fn random_change(rng: &mut Rng, input: &mut Table) -> Row {
    let old = rng.choice(input.iter()).filter(|_| rng.usize(..12) < input.len());
    let time = rng.i64(0..4000);
    let change = old.map_or_else(|| random_row(rng, time), |old| retraction(Row::insert(old.clone())));
    apply(input, [change.clone()]);
    change
}

#[test]
fn a_group_depends_only_on_the_rows_that_remain() {
    for seed in seeds(4) {
        let rng = &mut Rng::with_seed(seed);
        let mut query = start("", " FROM x_updates");
        let (mut input, mut output) = (Table::new(), Table::new());
        for step in 0..100 {
            apply(&mut output, query.send(random_change(rng, &mut input)));
            assert_eq!(output.len(), input.len().min(1));
            output.iter().for_each(|results| assert_matches_model(results, &input, seed));
            if step % 25 == 24 {
                let (mut fresh, mut expected) = (start("", " FROM x_updates"), Table::new());
                input.iter().rev().for_each(|row| apply(&mut expected, fresh.send(Row::insert(row.clone()))));
                assert_eq!(output, expected, "seed {seed}");
            }
            query.sometimes_restore(rng);
        }
    }
}

#[test]
fn a_window_depends_only_on_the_rows_that_remain() {
    let arguments = "TABLE x_updates, DESCRIPTOR(t), INTERVAL '1' SECOND";
    let windows = [
        format!("TUMBLE({arguments})"),
        format!("HOP({arguments}, INTERVAL '3' SECOND)"),
        format!("CUMULATE({arguments}, INTERVAL '4' SECOND)"),
        format!("SESSION({arguments})"),
    ];
    for (windows, seed) in windows.iter().cycle().zip(seeds(12)) {
        let rng = &mut Rng::with_seed(seed);
        let rest = format!(", window_start, window_end FROM TABLE({windows}) GROUP BY window_start, window_end");
        let (mut query, mut input) = (start("", &rest), Table::new());
        for _ in 0..60 {
            query.send(random_change(rng, &mut input));
            query.sometimes_restore(rng);
        }
        let output = query.watermark(10_000);
        assert!(!output.is_empty());
        for row in output {
            let (results, bounds) = row.values.split_at(CALLS.len());
            let window = bounds[0].as_millis().unwrap()..bounds[1].as_millis().unwrap();
            let rows = Vec::from_iter(input.iter().filter(|row| window.contains(&time(row))).cloned());
            assert_matches_model(results, &rows, seed);
        }
    }
}

#[test]
fn a_frame_keeps_no_trace_of_the_rows_that_left() {
    // The first order is that of a stream, and the others are sorted in state.
    for (frame, seed) in
        ["ORDER BY t ROWS 2 PRECEDING", "ORDER BY t NULLS LAST, k ROWS 2 PRECEDING"].iter().zip(seed_or(0)..)
    {
        let rng = &mut Rng::with_seed(seed);
        let mut query = start(&format!(" OVER ({frame})"), ", t FROM x_inserts");
        let input = Vec::from_iter((0..80).map(|time| random_row(rng, time).values));
        let mut output = Table::new();
        for row in &input {
            apply(&mut output, query.send(Row::insert(row.clone())));
            apply(&mut output, query.watermark(time(row)));
            query.sometimes_restore(rng);
        }
        apply(&mut output, query.set_clock(3_600_000));
        let by_time = BTreeMap::from_iter(output.iter().map(|row| (row[CALLS.len()].as_millis().unwrap(), row)));
        for index in 0..input.len() {
            let results = &by_time[&(index as i64)][..CALLS.len()];
            assert_matches_model(results, &input[index.saturating_sub(2)..=index], seed);
        }
    }
}

#[test]
fn a_retracted_outlier_leaves_an_exact_variance_of_integers_and_decimals() {
    let mut query = Query::start(
        "CREATE TABLE x_updates (n BIGINT) WITH ('connector' = 'test');
        SELECT VAR_SAMP(n), VAR_SAMP(CAST(n AS DECIMAL(30, 2))) FROM x_updates",
    );
    let row = |number| Row::insert(vec![Value::Int(number)]);
    let mut output = Table::new();
    for change in [row(i64::MAX), row(1), row(4), row(7), retraction(row(i64::MAX))] {
        apply(&mut output, query.send(change));
    }
    assert_eq!(output, [[Value::Int(9), Value::Decimal(9_000_000)]]);
}

#[test]
fn an_older_sum_is_one_term_unless_it_is_not_finite() {
    let after = |stored: f64, number: f64, sign: i64| {
        let mut sums = ExactSums::default().migrated(&Value::Float(stored), 2);
        sums.add(number, sign);
        sums.rounded_sum()
    };
    assert_eq!(after(3.5, 1.0, -1), 2.5);
    assert_eq!(after(f64::INFINITY, 1.0, 1), f64::INFINITY);
    assert!(after(f64::INFINITY, f64::INFINITY, -1).is_nan());
    assert!(after(f64::NAN, f64::NAN, -1).is_nan());
}
