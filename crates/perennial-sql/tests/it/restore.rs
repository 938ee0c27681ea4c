//! Which edits to a job its savepoint allows.

use std::path::Path;
use std::time::Duration;

use perennial::testing::TestJob;
use perennial::{Args, JobError, StreamExecutionEnvironment};

fn job(directory: &Path, query: &str) -> StreamExecutionEnvironment {
    let files =
        format!("'connector' = 'filesystem', 'path' = '{}', 'source.monitor-interval' = '1 s'", directory.display());
    let script = format!(
        "CREATE TABLE a (x INT, y INT, p AS PROCTIME()) WITH ({files}, 'format' = 'csv');
        CREATE TABLE b LIKE a;
        CREATE TABLE cdc (x INT, y INT) WITH ({files}, 'format' = 'debezium-json');
        CREATE TABLE other_cdc LIKE cdc;
        CREATE TABLE o (n BIGINT) WITH ('connector' = 'print');
        EXECUTE STATEMENT SET BEGIN INSERT INTO o {query}; END"
    );
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
    perennial_sql::job::build(&env, &Args::new(vec![format!("--script={script}")])).unwrap();
    env
}

/// `[old|new]` in the query is the edit.
fn restore(query: &str) -> Result<(), JobError> {
    let [start, old, new, end] = query.split(['[', '|', ']']).collect::<Vec<_>>().try_into().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let [before, after] = [old, new].map(|part| job(directory.path(), &format!("{start}{part}{end}")));
    let savepoint = TestJob::start(&before).unwrap().stop().unwrap();
    TestJob::start_from(&savepoint, &after)?.stop().map(drop)
}

#[track_caller]
fn assert_refused(reason: &str, queries: &[&str]) {
    for query in queries {
        let error = perennial_types::error_chain(&restore(query).expect_err(query));
        assert!(error.contains(reason), "{query}: {error}");
    }
}

#[test]
fn the_state_of_another_table_is_refused() {
    assert_refused(
        "cannot be read",
        &[
            "[|SELECT COUNT(*) FROM b UNION ALL] SELECT COUNT(*) FROM a",
            "[|SELECT COUNT(*) FROM b; INSERT INTO o] SELECT COUNT(*) FROM a",
            "SELECT a.y - b.y FROM [a JOIN b|b JOIN a] ON a.x = b.x",
        ],
    );
}

#[test]
fn a_new_operator_over_restored_updates_is_refused() {
    assert_refused(
        "is new",
        &["SELECT [x|SUM(x)] FROM cdc", "SELECT SUM(x) FROM cdc [|; INSERT INTO o SELECT SUM(y) FROM cdc]"],
    );
    assert_refused(
        "cannot be read",
        &[
            "SELECT SUM(y) AS n FROM a GROUP BY x [|ORDER BY n LIMIT 3]",
            "SELECT n FROM (SELECT SUM(y) AS n FROM a) [|JOIN b ON n = x]",
            "SELECT [b.y|SUM(b.y)] FROM a LEFT JOIN b ON a.x = b.x",
        ],
    );
}

#[test]
fn another_expression_under_the_same_name_is_refused() {
    assert_refused(
        "cannot be read",
        &[
            "SELECT MAX(s) FROM (SELECT SUM(v) AS s FROM (SELECT [x|y] AS v FROM a))",
            "SELECT COUNT(*) FROM (SELECT [x|y] + 0 AS v FROM a LIMIT 5) GROUP BY v",
            "SELECT k FROM (SELECT k, ROW_NUMBER() OVER (PARTITION BY k ORDER BY p) AS r FROM (SELECT [x|y] + 0 AS k, p FROM a)) WHERE r = 1",
            "SELECT k FROM b JOIN (SELECT [x|y] + 0 AS k FROM a) ON k = x",
            "SELECT [x|y] + 0 AS k FROM a ORDER BY k LIMIT 3",
        ],
    );
}

#[test]
fn compatible_edits_are_restored() {
    for query in [
        "SELECT SUM(x) FROM a [|WHERE y > 0]",
        "SELECT [x|SUM(x)] FROM a",
        "SELECT SUM(x) FROM a [|; INSERT INTO o SELECT MAX(n) FROM (SELECT SUM(y) AS n FROM a GROUP BY x)]",
        "SELECT SUM(x) FROM cdc [|; INSERT INTO o SELECT SUM(x) FROM other_cdc; INSERT INTO o SELECT y FROM cdc]",
    ] {
        restore(query).expect(query);
    }
}

/// Fails if a change to the planner alters uids or signatures, which users' savepoints depend on.
#[test]
fn a_savepoint_of_version_1_is_restored() {
    let stored = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/state-v1"));
    let savepoint = tempfile::tempdir().unwrap();
    for file in stored.join("savepoint").read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), savepoint.path().join(file.file_name())).unwrap();
    }
    let script = std::fs::read_to_string(stored.join("job.sql")).unwrap();
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
    env.set_option("execution.state-recovery.path", savepoint.path().to_str().unwrap());
    perennial_sql::job::build(&env, &Args::new(vec![format!("--script={script}")])).unwrap();
    TestJob::start(&env).unwrap().stop().unwrap();
}
