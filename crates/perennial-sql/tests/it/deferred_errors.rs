//! In streaming mode, a query whose input ends fails only on the rows that remain.

use std::path::Path;
use std::time::{Duration, Instant};

use perennial::testing::TestJob;
use perennial::{Args, StreamExecutionEnvironment};
use perennial_sql::run_script;
use perennial_types::error_chain;

use crate::batch_mode::{BATCH, TABLES};
use crate::connectors::table;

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

/// Runs `statements` over a table `t` of 1,000 rows.
fn job(directory: &Path, rows_per_second: u32, statements: &str) -> StreamExecutionEnvironment {
    let script = format!(
        "{} CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'number-of-rows' = '1000', 'rows-per-second' = '{rows_per_second}');
        {statements}",
        sink(directory)
    );
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
    perennial_sql::job::build(&env, &Args::new(vec![format!("--script={script}")])).unwrap();
    env
}

fn sink(directory: &Path) -> String {
    format!(
        "CREATE TABLE quotients (q BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json',
            'sink.rolling-policy.file-size' = '1 b');",
        directory.display()
    )
}

fn quotients(directory: &Path) -> Vec<String> {
    table(&format!("{} SELECT * FROM quotients;", sink(directory)))
}

/// Stops `before` while its quotient fails, and lets `after` read the rest.
fn resume_with_an_error(directory: &Path, before: &str, after: &str) -> Result<(), String> {
    let slow = TestJob::start(&job(directory, 5, before)).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while quotients(directory) != ["NULL"] {
        assert!(Instant::now() < deadline, "{:?}", quotients(directory));
        slow.checkpoint().unwrap();
    }
    let savepoint = slow.stop().unwrap();
    let ended = TestJob::start_from(&savepoint, &job(directory, 1_000_000, after)).and_then(TestJob::wait);
    ended.map(drop).map_err(|error| error_chain(&error))
}

#[test]
fn a_savepoint_keeps_an_error_until_its_row_is_retracted() {
    for needed_rows in [1000, 1001] {
        let directory = tempfile::tempdir().unwrap();
        let insert = format!("INSERT INTO quotients SELECT 5 / (COUNT(*) / {needed_rows}) FROM t;");
        let ended = resume_with_an_error(directory.path(), &insert, &insert);
        if needed_rows == 1000 {
            ended.unwrap();
            assert_eq!(quotients(directory.path()), ["5"]);
        } else {
            assert!(ended.unwrap_err().contains("division by zero"));
        }
    }
}

#[test]
fn a_savepoint_keeps_an_error_when_the_branches_of_a_union_change_places() {
    let insert = |second: &str, third: &str| {
        format!(
            "CREATE VIEW counts AS SELECT COUNT(*) AS c FROM t;
            INSERT INTO quotients SELECT c FROM counts WHERE c < 0 UNION ALL {second} UNION ALL {third};"
        )
    };
    let (failing, other) = ("SELECT 5 / (c / 1000) FROM counts", "SELECT c FROM counts WHERE c > 1000");
    let directory = tempfile::tempdir().unwrap();
    resume_with_an_error(directory.path(), &insert(failing, other), &insert(other, failing)).unwrap();
    assert_eq!(quotients(directory.path()), ["5"]);
}
