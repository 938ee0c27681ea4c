//! The result of an aggregate is exact, or an error, or wraps around on request.

use perennial_sql::run_script;

use crate::batch_mode::BATCH;
use crate::connectors::table;

const WRAP: &str = "SET 'table.exec.integer-overflow' = 'wrap';";

/// Each of the four rows has large numbers. With `sign`, the first two cancel the last two.
const TABLES: &str = "SET 'restart-strategy.type' = 'none';
    CREATE TABLE ids (id INT, ts AS TO_TIMESTAMP_LTZ(id, 3), WATERMARK FOR ts AS ts - INTERVAL '1' HOUR)
    WITH ('connector' = 'datagen', 'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '4');
    CREATE VIEW t AS SELECT id, ts, IF(id <= 2, 1, -1) AS sign, 1500000000 AS n, 9000000000000000000 AS b,
        CAST('9e27' AS DECIMAL(38, 10)) AS p, 1e308 AS d, CAST(3e38 AS FLOAT) AS f FROM ids;";

/// Each has one row, with the aggregate `?` of all input.
const QUERIES: [&str; 7] = [
    "SELECT ? FROM t",
    "SELECT MAX(x) FROM (SELECT ? AS x FROM t GROUP BY id / 10)",
    "SELECT ? FROM TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' DAY) GROUP BY window_start, window_end",
    "SELECT x FROM (SELECT ? AS x, COUNT(*) AS c FROM HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '0.001' SECOND, INTERVAL '0.004' SECOND)
        GROUP BY window_start, window_end) WHERE c = 4",
    "SELECT x FROM (SELECT id, ? OVER (ORDER BY ts) AS x FROM t) WHERE id = 4",
    "SELECT x FROM (SELECT id, ? OVER (ORDER BY id) AS x FROM t) WHERE id = 4",
    "SELECT x FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES ? AS x PATTERN (A{4}) DEFINE A AS id > 0)",
];

fn scripts(settings: &str, query: &str) -> [String; 3] {
    ["", BATCH, "SET 'table.exec.mini-batch.enabled' = 'true'; SET 'parallelism.default' = '2';"]
        .map(|mode| format!("{settings} {mode} {TABLES} {query};"))
}

#[track_caller]
fn assert_error(settings: &str, query: &str, expected: &str) {
    for script in scripts(settings, query) {
        let error = run_script(&script).expect_err(&script).to_string();
        assert!(error.contains(expected), "{script}: {error}");
    }
}

#[track_caller]
fn assert_result(settings: &str, query: &str, expected: &str) {
    for script in scripts(settings, query) {
        assert_eq!(table(&script), [expected], "{script}");
    }
}

#[test]
fn a_sum_that_overflows_is_an_error_in_each_operator_unless_it_may_wrap() {
    for query in QUERIES {
        assert_error(
            "",
            &query.replace('?', "SUM(n)"),
            "does not fit INT; cast the aggregate's argument to BIGINT, or SET",
        );
        assert_result("", &query.replace('?', "SUM(CAST(n AS BIGINT))"), "6000000000");
        assert_result(WRAP, &query.replace('?', "SUM(n)"), "1705032704");
    }
}

#[test]
fn only_integer_sums_wrap() {
    for (call, ty) in [
        ("SUM(p)", "DECIMAL(38, 10)"),
        ("AVG(CAST('9e37' AS DECIMAL(38, 0)))", "DECIMAL(38, 6)"),
        ("SUM(d)", "DOUBLE"),
        ("SUM(f)", "FLOAT"),
        ("VAR_POP(d * sign)", "DOUBLE"),
        ("VAR_POP(n * sign)", "INT"),
    ] {
        assert_error(WRAP, &format!("SELECT {call} FROM t"), &format!("does not fit {ty}"));
    }
    assert_error("", "SELECT SUM(b) FROM t", "does not fit BIGINT");
    assert_result(WRAP, "SELECT SUM(b) FROM t", "-893488147419103232");
}

#[test]
fn a_sum_may_be_larger_on_its_way_than_its_result() {
    assert_result(
        "",
        "SELECT SUM(n * sign), SUM(b * sign), AVG(n), AVG(b) FROM t",
        "0|0|1500000000|9000000000000000000",
    );
    assert_result("", "SELECT AVG(p) = MAX(p), AVG(-p) = MIN(-p) FROM t", "TRUE|TRUE");
    assert_result("", "SELECT SUM(CAST('Infinity' AS DOUBLE)) FROM t", "Infinity");
}

#[test]
fn a_total_that_exceeds_its_column_is_an_error() {
    let insert = "CREATE TABLE totals (total DECIMAL(11, 2)) WITH ('connector' = 'blackhole');
        INSERT INTO totals SELECT SUM(CAST(n AS BIGINT)) FROM t";
    assert_error(WRAP, insert, "does not fit DECIMAL(11, 2)");
}
