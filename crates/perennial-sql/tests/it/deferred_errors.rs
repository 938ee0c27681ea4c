//! In streaming mode, a query whose input ends fails only on the rows that remain.

use perennial::StreamExecutionEnvironment;
use perennial::testing::TestJob;
use perennial_sql::run_script;
use perennial_types::error_chain;

use crate::batch_mode::{BATCH, TABLES};
use crate::connectors::table;
use crate::rejects::Tables;

#[test]
fn an_error_on_a_retracted_row_does_not_fail_the_query() {
    for (query, expected) in [
        ("SELECT 100 / (COUNT(*) - 5) FROM t", "20"),
        ("SELECT COUNT(*) FROM t HAVING 100 / (COUNT(*) - 5) = 20", "10"),
        ("SELECT CAST(IF(COUNT(*) < 10, 'no' || CAST(COUNT(*) AS STRING), '7') AS INT) FROM t", "7"),
        ("SELECT SUM(q) FROM (SELECT 12 / (COUNT(*) - 1) AS q FROM t GROUP BY MOD(n, 2))", "6"),
        (
            "WITH c AS (SELECT COUNT(*) AS c FROM t) SELECT 9 / (c - 1) FROM c UNION ALL SELECT 16 / (c - 2) FROM c",
            "1 2",
        ),
        ("SELECT COUNT(*) / COUNT(b.n) FROM t a LEFT JOIN (SELECT MAX(n) AS n FROM t) b ON b.n = 10", "1"),
        ("SELECT (SELECT MOD(n, 3) FROM t GROUP BY MOD(n, 3) HAVING COUNT(*) <> 3)", "1"),
    ] {
        for parallelism in [1, 3] {
            let script = format!("SET 'parallelism.default' = '{parallelism}'; {TABLES} {query};");
            assert_eq!(table(&script).join(" "), expected, "{query}");
        }
    }
}

#[test]
fn an_error_on_a_final_row_fails_the_query_in_both_modes() {
    for query in [
        "SELECT 100 / (COUNT(*) - 10) FROM t",
        "SELECT COUNT(*) FROM t HAVING 100 / (COUNT(*) - 10) = 20",
        "SELECT 1 / ((COUNT(*) - 1) * (COUNT(*) - 4)) FROM t GROUP BY MOD(n, 3)",
        "CREATE TABLE hole (n BIGINT) WITH ('connector' = 'blackhole'); INSERT INTO hole SELECT 1 / (COUNT(*) - 10) FROM t",
    ] {
        for mode in ["", BATCH] {
            let script = format!("{mode} SET 'restart-strategy.type' = 'none'; {TABLES} {query};");
            let error = run_script(&script).expect_err(query).to_string();
            assert!(error.contains("division by zero"), "{error}");
        }
    }
}

#[test]
fn a_subquery_with_several_rows_fails_the_query_in_both_modes() {
    for mode in ["", BATCH] {
        let script = format!("{mode} {TABLES} SELECT (SELECT b.n FROM t b WHERE b.n / 2 = a.n) FROM t a;");
        let error = run_script(&script).unwrap_err().to_string();
        assert!(error.contains("has several rows"), "{error}");
    }
}

#[test]
fn a_sink_that_ignores_old_rows_still_cancels_their_errors() {
    // With a TTL, the aggregate does not buffer its updates, so the failing ones are emitted.
    let script = "SET 'restart-strategy.type' = 'none'; SET 'table.exec.state.ttl' = '1 h';
        CREATE TABLE hole (n BIGINT) WITH ('connector' = 'blackhole');
        CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'number-of-rows' = '3', 'rows-per-second' = '20');
        INSERT INTO hole SELECT 1 / ((COUNT(*) - 1) * (COUNT(*) - 2)) FROM t; SELECT 'done';";
    assert_eq!(table(script), ["done"]);
}

/// Writes `query` to `results`, over a table `t` of 1,000 rows. A first row in `results` shows that the job has counted some.
fn job(tables: &Tables, rows_per_second: u32, parallelism: u32, query: &str) -> StreamExecutionEnvironment {
    let ddl = format!(
        "CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1',
            'fields.n.end' = '1000', 'rows-per-second' = '{rows_per_second}');
        CREATE VIEW counts AS SELECT 'key' || CAST(n / 2000 AS STRING) AS k, COUNT(*) AS c FROM t GROUP BY 'key' || CAST(n / 2000 AS STRING);"
    );
    tables.job(&tables.script(&ddl, &format!("SELECT 'started', 0 FROM counts UNION ALL {query}")), parallelism)
}

/// Stops `before` while its quotient fails, and lets `after` read the rest.
fn resume_with_an_error(before: &str, after: &str, parallelism: u32) -> Result<Vec<String>, String> {
    let tables = Tables::new();
    let slow = TestJob::start(&job(&tables, 5, 2, before)).unwrap();
    tables.await_results(&slow, &["started|0"]);
    let savepoint = slow.stop().unwrap();
    let ended = TestJob::start_from(&savepoint, &job(&tables, 1_000_000, parallelism, after)).and_then(TestJob::wait);
    ended.map(|_| tables.results()).map_err(|error| error_chain(&error))
}

#[test]
fn a_savepoint_keeps_an_error_until_its_row_is_retracted_at_any_parallelism() {
    for parallelism in [1, 2, 5] {
        let query = |needed_rows: u32| format!("SELECT k, 5 / (c / {needed_rows}) FROM counts");
        assert_eq!(resume_with_an_error(&query(1000), &query(1000), parallelism).unwrap(), ["key0|5", "started|0"]);
        assert!(
            resume_with_an_error(&query(1001), &query(1001), parallelism).unwrap_err().contains("division by zero")
        );
    }
}

#[test]
fn a_savepoint_keeps_an_error_when_the_branches_of_a_union_change_places() {
    let (failing, other) = ("SELECT k, 5 / (c / 1000) FROM counts", "SELECT k, c FROM counts WHERE c > 1000");
    let [before, after] = [[failing, other], [other, failing]].map(|branches| branches.join(" UNION ALL "));
    assert_eq!(resume_with_an_error(&before, &after, 2).unwrap(), ["key0|5", "started|0"]);
}

#[test]
fn a_fixed_expression_emits_the_row_that_was_held_back() {
    let before = "SELECT k, 5 / (c / 1001) FROM counts";
    let after = "SELECT k, 5 / NULLIF(c / 1001, 0) FROM counts";
    assert_eq!(resume_with_an_error(before, after, 2).unwrap(), ["key0|NULL", "started|0"]);
}

#[test]
fn a_job_without_checkpoints_publishes_nothing_if_an_error_remains() {
    let tables = Tables::new();
    let script = tables.script(TABLES, "SELECT MOD(n, 3), 1 / (COUNT(*) - 4) FROM t GROUP BY MOD(n, 3)");
    let error = run_script(&format!("SET 'execution.checkpointing.interval' = '0'; {script}")).unwrap_err();
    assert!(error.to_string().contains("division by zero"), "{error}");
    assert!(tables.results().is_empty());
}
