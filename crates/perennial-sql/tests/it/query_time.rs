//! A batch query reads the clock once.

use std::time::Duration;

use perennial::testing::TestJob;
use perennial::{Args, StreamExecutionEnvironment};

use crate::batch_mode::BATCH;
use crate::connectors::table;

const SLOW: &str =
    "CREATE TABLE t (n INT, loaded AS LOCALTIMESTAMP) WITH ('connector' = 'datagen', 'rows-per-second' = '20',
    'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '6');";

#[test]
fn only_the_time_of_a_row_moves_in_batch_mode() {
    let query = "SELECT COUNT(DISTINCT CURRENT_TIMESTAMP) > 1, COUNT(DISTINCT loaded) > 1, COUNT(DISTINCT CURRENT_ROW_TIMESTAMP()) > 1 FROM t";
    assert_eq!(table(&format!("{SLOW} {BATCH} {query}")), ["FALSE|FALSE|TRUE"]);
    assert_eq!(table(&format!("{SLOW} {query}")), ["TRUE|TRUE|TRUE"]);
}

#[test]
fn the_planner_takes_the_time_for_a_constant() {
    let query = "SELECT COUNT(b.n) FROM t a FULL JOIN t b ON a.n = b.n AND a.loaded = LOCALTIMESTAMP AND CURRENT_DATE <= b.loaded";
    assert_eq!(table(&format!("{SLOW} {BATCH} {query} WHERE a.n > 0 OR b.n < 0")), ["6"]);
}

#[test]
fn the_job_stores_its_time_and_takes_a_stored_one() {
    const KEY: &str = "pipeline.sql.query-time";
    let directory = tempfile::tempdir().unwrap();
    let sink = format!(
        "CREATE TABLE o (ts STRING) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv');",
        directory.path().display()
    );
    let build = |env: &StreamExecutionEnvironment| {
        let script = format!("--script={BATCH} {sink} INSERT INTO o SELECT CAST(NOW() AS STRING)");
        perennial_sql::job::build(env, &Args::new(vec![script])).unwrap();
    };
    let (planned, executed) = (StreamExecutionEnvironment::local(), StreamExecutionEnvironment::local());
    build(&planned);
    assert!(planned.option(KEY).is_some());
    build(executed.set_option(KEY, "86400001"));
    executed.execute("stored time").unwrap();
    assert_eq!(table(&format!("{sink} SELECT * FROM o")), ["1970-01-02 00:00:00.001"]);
}

#[test]
fn a_restored_job_keeps_the_time_of_its_savepoint() {
    let directory = tempfile::tempdir().unwrap();
    let tables = |rate: u32| {
        format!(
            "CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '{rate}', 'fields.n.kind' = 'sequence',
                'fields.n.start' = '1', 'fields.n.end' = '600');
            CREATE TABLE o (ts STRING, n BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv');",
            directory.path().display()
        )
    };
    let insert = "INSERT INTO o SELECT CAST(NOW() AS STRING), COUNT(*) FROM t";
    let job = || {
        let env = StreamExecutionEnvironment::local();
        env.enable_checkpointing(Duration::from_secs(3600));
        env
    };
    let (first, second, args) = (job(), job(), Args::new(vec![format!("--script={BATCH} {} {insert}", tables(1))]));
    perennial_sql::job::build(first.set_option("pipeline.sql.query-time", "86400001"), &args).unwrap();
    let savepoint = TestJob::start(&first).unwrap().stop().unwrap();

    perennial_sql::job::build(&second, &args).unwrap();
    let refused = TestJob::start_from(&savepoint, &second).and_then(TestJob::stop).map(drop);
    let error = perennial_types::error_chain(&refused.unwrap_err());
    assert!(error.contains("`-D pipeline.sql.query-time=86400001`"), "{error}");

    let path = second.option("execution.state-recovery.path").unwrap();
    let restore = format!("SET 'execution.state-recovery.path' = '{path}';");
    let script = format!("{restore} {BATCH} {} {insert}; RESET; SELECT * FROM o", tables(10_000));
    assert_eq!(table(&script), ["1970-01-02 00:00:00.001|600"]);
}
