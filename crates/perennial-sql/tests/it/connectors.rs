//! Tables of each connector, written and read by scripts.

mod datagen;
mod elasticsearch;
mod files;
mod iceberg;
mod kafka;
mod misfits;
mod mysql;
mod options;
mod postgres;
mod postgres_cdc;
mod pruning;
mod upsert_mode;

use std::time::{Duration, Instant};

use perennial::testing::TestJob;
use perennial::{Args, StreamExecutionEnvironment};
use perennial_sql::connect::Registry;
use perennial_sql::run_script;
use perennial_sql_expr::text;
use perennial_sql_planner::table::{Connectors, Table, TableOption};

/// A column of each scalar type and an array, and rows for them.
const COLUMNS: &str =
    "id INT, ok BOOLEAN, t TINYINT, sm SMALLINT, b BIGINT, f FLOAT, d DOUBLE, p DECIMAL(38, 10), s STRING,
    bin BYTES, dt DATE, tm TIME, ts TIMESTAMP(3), ltz TIMESTAMP_LTZ(3), a ARRAY<STRING>";
const ROWS: &str = r#"SELECT id, ok, t, sm, b, f, d, p, s, bin, dt, tm, ts, ltz, a FROM (VALUES (1), (2)) AS ids (id),
    (SELECT TRUE AS ok, CAST(-128 AS TINYINT) AS t, CAST(32767 AS SMALLINT) AS sm, 9223372036854775807 AS b, CAST(0.1 AS FLOAT) AS f,
        1.25E-300 AS d, 1234567890123456789012345678.0123456789 AS p, 'a,"ä"\' AS s, x'00ff' AS bin, DATE '1969-12-31' AS dt,
        TIME '23:59:58' AS tm, TIMESTAMP '2025-03-30 01:59:59.125' AS ts, TO_TIMESTAMP_LTZ(1761442200001, 3) AS ltz,
        ARRAY['x"\', 'NULL', '{,}'] AS a)"#;

/// Whether the output of a table with these options has rows, if its store answers.
fn has_rows(options: &[(&str, &str)]) -> Option<bool> {
    let options = options.iter().map(|&(key, value)| TableOption::implied(key, value)).collect();
    let table = Table { options, ..Table::default() };
    // On a busy machine, a probe can time out.
    (0..10).find_map(|_| Registry.has_rows(&table).ok())
}

/// Whether a PostgreSQL or MySQL table has rows, or why that is unknown.
fn database_has_rows(url: &str, name: &str) -> Result<bool, String> {
    let options = [("connector", "jdbc"), ("url", url), ("table-name", name)];
    let options = options.iter().map(|&(key, value)| TableOption::implied(key, value)).collect();
    Registry.has_rows(&Table { options, ..Table::default() }).map_err(|error| error.to_string())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_missing_table_has_no_rows_and_a_refusal_has_its_cause() {
    let server = perennial_test_servers::postgres::Server::start();
    server.sql("CREATE TABLE used AS SELECT 1 AS n; CREATE VIEW failing AS SELECT FROM used WHERE 1 / (n - 1) > 0");
    let url = format!("jdbc:{}", server.address());
    assert_eq!(database_has_rows(&url, "used"), Ok(true));
    assert_eq!(database_has_rows(&url, "missing"), Ok(false));
    let error = database_has_rows(&url, "failing").unwrap_err();
    assert!(error.contains("division by zero"), "{error}");
}

#[test]
fn the_refusal_of_an_iceberg_table_that_only_taskmanagers_reach_names_a_way_on() {
    let plan = |create: &str| {
        let script = format!(
            "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = 's3://bucket/lake',
                's3.endpoint' = 'http://127.0.0.1:1');
            CREATE DATABASE IF NOT EXISTS lake.db; {create} lake.db.t AS SELECT 1 AS n"
        );
        let mut session = perennial_sql_planner::Session::new();
        let statements = session.load("q.sql", &script).unwrap();
        statements.iter().try_for_each(|statement| session.execute(statement, &Registry).map(drop))
    };
    let error = plan("CREATE TABLE").unwrap_err();
    assert!(error.message.contains("only TaskManagers can reach"), "{error}");
    assert!(error.hint.unwrap().contains("CREATE TABLE IF NOT EXISTS"));
    plan("CREATE TABLE IF NOT EXISTS").unwrap();
}

/// Writes all types, and a row of nulls, to a table with these options, and reads them back.
#[track_caller]
fn assert_round_trip(options: &str) {
    let zone = "SET 'table.local-time-zone' = 'Europe/Berlin';";
    let mut expected = table(&format!("{zone} {ROWS}"));
    expected.push(format!("3{}", "|NULL".repeat(14)));
    // A directory takes the changelog of only one job.
    let rows = if options.contains("filesystem") && options.contains("debezium-json") {
        format!("SELECT * FROM (VALUES (1), (2), (3)) AS wanted (id) LEFT JOIN ({ROWS}) AS given USING (id)")
    } else {
        format!("{ROWS}; INSERT INTO everything (id) VALUES (3)")
    };
    let script = format!(
        "{zone} CREATE TABLE everything ({COLUMNS}) WITH ({options});
        INSERT INTO everything {rows};
        SELECT * FROM everything"
    );
    assert_eq!(table(&script), expected, "{options}");
}

/// The rows that the last query of a script leaves, sorted. It may retract only rows that it has emitted.
#[track_caller]
pub(crate) fn table(script: &str) -> Vec<String> {
    let Some(result) = run_script(script).unwrap_or_else(|error| panic!("{error}")).pop() else { return Vec::new() };
    let mut lines = Vec::new();
    for row in &result.rows {
        let values = row.values.iter().zip(&result.columns);
        let values: Vec<_> = values.map(|(value, column)| text::format(value, &column.ty, &result.zone)).collect();
        let line = values.join("|");
        if row.kind.is_retraction() {
            lines.swap_remove(lines.iter().position(|other| *other == line).expect("a retraction follows its row"));
        } else {
            lines.push(line);
        }
    }
    lines.sort();
    lines
}

/// Returns the error, which has to contain `expected`.
#[track_caller]
fn assert_fails(script: &str, expected: &str) -> String {
    let error = run_script(script).err().unwrap_or_else(|| panic!("no error: {script}")).to_string();
    assert!(error.contains(expected), "`{expected}` is not in: {error}");
    error
}

/// Starts an `INSERT` with three subtasks. Only the test takes checkpoints.
fn start(script: String) -> TestJob {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(3).enable_checkpointing(Duration::from_secs(3600));
    perennial_sql::job::build(&env, &Args::new(vec!["--script".into(), script])).unwrap();
    TestJob::start(&env).unwrap()
}

/// Takes checkpoints until a query gives these rows.
fn await_rows(job: &TestJob, query: &str, expected: &[&str]) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while table(query) != expected {
        assert!(Instant::now() < deadline, "{:?} instead of {expected:?}", table(query));
        job.checkpoint().unwrap();
    }
}

/// The table `numbers`, with `n` from 1 to 100, and three subtasks.
const NUMBERS: &str = "SET 'parallelism.default' = '3';
    CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '100');";

/// Inserts, updates and deletes, after which [`COUNTED`] is left.
const COUNTS: &str = "SELECT MOD(n, 3), COUNT(*) FROM numbers GROUP BY MOD(n, 3) HAVING COUNT(*) < 34";
const COUNTED: [&str; 2] = ["0|33", "2|33"];
