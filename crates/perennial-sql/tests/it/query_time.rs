//! A batch query reads the clock once.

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
