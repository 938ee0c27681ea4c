//! With a rejects table, sinks get the query over the good rows, and that table gets each bad row once.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use fastrand::Rng;
use perennial::testing::TestJob;
use perennial::{Args, StreamExecutionEnvironment};
use perennial_sql::run_script;
use perennial_sql::verify::Script;
use perennial_test_seeds::seeds;
use perennial_types::error_chain;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::batch_mode::BATCH;
use crate::connectors::table;

const ON: &str = "SET 'table.exec.errors.table' = 'rejects'; SET 'table.exec.errors.max-rate' = '100%';";
const HINT: &str = "SET 'table.exec.errors.table' = 'rejects'";
const UNMATCHED: &str = "the job has not rejected that row";

/// Directories for tables, among them `rejects` and the changelog `results`.
pub(crate) struct Tables(TempDir);

impl Tables {
    pub(crate) fn new() -> Self {
        let tables = Self(tempfile::tempdir().unwrap());
        ["rejects", "results"].into_iter().for_each(|name| tables.write(name, "0", ""));
        tables
    }

    fn write(&self, table: &str, file: &str, content: impl AsRef<[u8]>) {
        let (directory, draft) = (self.0.path().join(table), self.0.path().join("draft"));
        fs::create_dir_all(&directory).unwrap();
        fs::write(&draft, content).unwrap();
        fs::rename(draft, directory.join(file)).unwrap();
    }

    fn with(&self, table: &str, format: &str) -> String {
        let path = self.0.path().join(table);
        format!("'connector' = 'filesystem', 'path' = '{}', 'format' = '{format}'", path.display())
    }

    /// Declares a table with one file.
    fn source(&self, name: &str, columns: &str, format: &str, content: impl AsRef<[u8]>) -> String {
        self.write(name, "1", content);
        format!("CREATE TABLE {name} ({columns}) WITH ({});", self.with(name, format))
    }

    pub(crate) fn outputs(&self) -> String {
        format!(
            "SET 'restart-strategy.type' = 'none';
            CREATE TABLE rejects (stage STRING, table_name STRING, `position` STRING, raw_row STRING, error STRING, kind STRING,
                operator STRING, job_name STRING, rejected_at TIMESTAMP_LTZ(3)) WITH ({});
            CREATE TABLE results (a STRING, b STRING) WITH ({}, 'scan.cdc-events-duplicate' = 'false');",
            self.with("rejects", "json"),
            self.with("results", "debezium-json")
        )
    }

    /// The script that writes a query with the columns `a` and `b` to `results`.
    pub(crate) fn script(&self, ddl: &str, query: &str) -> String {
        let outputs = self.outputs();
        format!(
            "{outputs} {ddl} INSERT INTO results SELECT CAST(a AS STRING), CAST(b AS STRING) FROM ({query}) AS q (a, b);"
        )
    }

    /// Runs it with a rejects table, and returns the results.
    #[track_caller]
    pub(crate) fn run(&self, ddl: &str, query: &str) -> Vec<String> {
        table(&self.script(&format!("{ON} {ddl}"), query));
        self.results()
    }

    pub(crate) fn results(&self) -> Vec<String> {
        table(&format!("{} SELECT * FROM results", self.outputs()))
    }

    /// Some columns of the rejected rows, without the retractions.
    pub(crate) fn rejects(&self, columns: &str) -> Vec<String> {
        let rows = table(&format!("{} SELECT {columns} FROM rejects WHERE kind LIKE '+%'", self.outputs()));
        rows.iter().map(|row| row.replace(&format!("{}/", self.0.path().display()), "")).collect()
    }

    pub(crate) fn job(&self, script: &str, parallelism: u32) -> StreamExecutionEnvironment {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(parallelism).enable_checkpointing(Duration::from_secs(600));
        let script =
            script.replacen("'format' = 'json'", "'format' = 'json', 'sink.rolling-policy.file-size' = '1 b'", 1);
        let (script, secrets) = perennial_sql_planner::secrets::extract(&script);
        env.set_option("pipeline.sql.secrets", &json!(secrets).to_string());
        perennial_sql::job::build(&env, &Args::new(vec![format!("--script={script}")])).unwrap();
        env
    }

    /// Waits for so many rejected rows and retractions.
    #[track_caller]
    fn await_rejects(&self, job: &TestJob, count: usize) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while table(&format!("{} SELECT kind FROM rejects", self.outputs())).len() != count {
            assert!(Instant::now() < deadline, "not {count} rejected rows");
            job.checkpoint().unwrap();
        }
    }

    #[track_caller]
    pub(crate) fn await_results(&self, job: &TestJob, expected: &[&str]) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.results() != expected {
            assert!(Instant::now() < deadline, "{:?} instead of {expected:?}", self.results());
            job.checkpoint().unwrap();
        }
    }
}

#[track_caller]
fn error_of(script: &str) -> String {
    run_script(script).err().unwrap_or_else(|| panic!("no error: {script}")).to_string()
}

#[test]
fn rows_that_cannot_be_decoded_are_rejected_with_their_lines() {
    let cases: [(&str, &[u8], [&str; 2]); 2] = [
        ("csv", b"1,a\n2x,b\n3,c\n4,\xff\n", ["decoding|t|t/1:2|2x,b", "decoding|t|t/1:4|x'342cff'"]),
        (
            "json",
            b"{\"n\":1,\"s\":\"a\"}\n{\"n\":\n{\"n\":3,\"s\":\"c\"}\n{\"s\":\"d\"}\n",
            ["decoding|t|t/1:2|{\"n\":", "decoding|t|t/1|{\"n\":null,\"s\":\"d\"}"],
        ),
    ];
    for (format, content, expected) in cases {
        for mode in ["", BATCH] {
            let tables = Tables::new();
            let ddl = format!("{mode} {}", tables.source("t", "n INT NOT NULL, s STRING", format, content));
            let error = error_of(&Tables::new().script(&ddl, "SELECT * FROM t"));
            assert!(error.contains("line 2 of") && error.contains(HINT), "{error}");
            assert_eq!(tables.run(&ddl, "SELECT * FROM t"), ["1|a", "3|c"]);
            assert_eq!(tables.rejects("stage, table_name, `position`, raw_row"), expected);
        }
    }
}

#[test]
fn a_row_of_a_binary_file_is_rejected_alone() {
    for format in ["avro", "parquet"] {
        let tables = Tables::new();
        let declare = |ty: &str| format!("CREATE TABLE t (n {ty}) WITH ({});", tables.with("t", format));
        table(&format!("{} INSERT INTO t VALUES (1), (300), (3);", declare("BIGINT")));
        assert_eq!(tables.run(&declare("TINYINT"), "SELECT n, n FROM t"), ["1|1", "3|3"]);
        assert_eq!(tables.rejects("stage, error LIKE '%column `n`%300%'"), ["decoding|TRUE"]);
    }
}

const NUMBERS: &str = "1,1\n2,0\n3,3\n";

#[test]
fn an_expression_names_its_row_and_column() {
    let tables = Tables::new();
    let ddl = tables.source("t", "id INT, n INT, q AS 6 / n", "csv", NUMBERS);
    let error = error_of(&format!("{ddl} SELECT id, q FROM t"));
    for part in ["column `q`", "division by zero", r#"{"id":2,"n":0}"#, HINT] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(tables.run(&ddl, "SELECT id, q FROM t"), ["1|6", "3|2"]);
    assert_eq!(
        tables.rejects("stage, table_name, `position`, raw_row, job_name"),
        [r#"expression|t|t/1|{"id":2,"n":0}|insert-into_results"#]
    );
}

#[test]
fn each_operator_rejects_the_row_on_which_its_expression_fails() {
    let pattern =
        |clauses: &str| format!("SELECT * FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.id AS a, {clauses})");
    let window = "(SELECT * FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR)))";
    for (query, expected) in [
        ("SELECT id, n FROM t WHERE 6 / n > 2", &["1|1"][..]),
        ("SELECT COUNT(*), SUM(6 / n) FROM t", &["2|8"]),
        ("SELECT id, 6 / SUM(n) FROM t GROUP BY id", &["1|6", "3|2"]),
        (
            "SELECT id, SUM(IF(id = 2, 2147483647, 1)) FROM (SELECT id FROM t UNION ALL SELECT id FROM t) GROUP BY id",
            &["1|2", "3|2"],
        ),
        ("SELECT id, e FROM t, UNNEST(ARRAY[6 / n]) AS u (e)", &["1|6", "3|2"]),
        ("SELECT l.id, r.id FROM t l JOIN t r ON l.id = r.id AND l.id / r.n > 0", &["1|1", "3|3"]),
        ("SELECT l.id, r.id FROM t l FULL JOIN t r ON l.id = r.id AND l.id / r.n > 0", &["1|1", "3|3"]),
        (
            "SELECT id, n FROM t l WHERE EXISTS (SELECT 1 FROM t r WHERE l.id = r.id AND l.id / r.n > 0)",
            &["1|1", "3|3"],
        ),
        (
            "SELECT id, n FROM t l WHERE NOT EXISTS (SELECT 1 FROM t r WHERE l.id = r.id AND l.n / r.n > 1)",
            &["1|1", "3|3"],
        ),
        (
            "SELECT l.id, r.id FROM t l LEFT JOIN t r ON l.id = r.id AND l.id / r.n > 0
            AND l.ts BETWEEN r.ts - INTERVAL '1' HOUR AND r.ts + INTERVAL '1' HOUR",
            &["1|1", "3|3"],
        ),
        (
            &format!(
                "SELECT l.id, r.id FROM {window} l LEFT JOIN {window} r ON l.id = r.id AND l.id / r.n > 0
                AND l.window_start = r.window_start AND l.window_end = r.window_end"
            ),
            &["1|1", "3|3"],
        ),
        (&pattern("B.id AS b PATTERN (A B) DEFINE A AS 6 / A.n > 0, B AS 6 / B.n > 0"), &["1|3"]),
        (&pattern("SUM(6 / A.n) AS b PATTERN (A) DEFINE A AS A.id > 0"), &["1|6", "3|2"]),
    ] {
        let columns = "id INT, n INT, ts AS TO_TIMESTAMP_LTZ(id, 0), WATERMARK FOR ts AS ts";
        let tables = Tables::new();
        let ddl = tables.source("t", columns, "csv", NUMBERS);
        let error = error_of(&Tables::new().script(&ddl, query));
        assert!(error.contains("the row is {") && error.contains(HINT), "{query}: {error}");
        assert_eq!(tables.run(&ddl, query), expected, "{query}");
        assert_eq!(tables.rejects("stage"), ["expression"], "{query}");
    }
}

#[test]
fn each_operator_rejects_late_rows_and_those_without_a_time() {
    let windows = "TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '10' SECOND))";
    let bounds = "window_start, window_end";
    for (query, expected) in [
        (format!("SELECT MIN(id), COUNT(*) FROM {windows} GROUP BY {bounds}"), ["1|1", "2|1"]),
        (
            format!("SELECT id, r FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY {bounds} ORDER BY id) AS r FROM {windows}) WHERE r <= 2"),
            ["1|1", "2|1"],
        ),
        ("SELECT id, COUNT(*) OVER (ORDER BY ts) FROM t".to_owned(), ["1|1", "2|2"]),
        (
            "SELECT id, r FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY ts) AS r FROM t) WHERE r = 1".to_owned(),
            ["1|1", "2|1"],
        ),
        (
            "SELECT * FROM t MATCH_RECOGNIZE (ORDER BY ts MEASURES A.id AS a, COUNT(A.id) AS b PATTERN (A) DEFINE A AS A.id > 0)".to_owned(),
            ["1|1", "2|1"],
        ),
    ] {
        let tables = Tables::new();
        let columns = "id INT, s STRING, ts AS TO_TIMESTAMP_LTZ(CAST(NULLIF(s, 'none') AS INT), 0), WATERMARK FOR ts AS ts";
        let ddl = tables.source("t", columns, "csv", "1,5\n2,100\n3,6\n4,none\n5,never\n");
        assert_eq!(tables.run(&ddl, &query), expected, "{query}");
        let rejects = tables.rejects("JSON_VALUE(raw_row, '$.id'), stage");
        assert_eq!(rejects, ["3|late", "4|event-time", "5|event-time"], "{query}");
    }
}

fn change(before: Option<&Value>, after: Option<&Value>) -> String {
    let op = after.map_or("d", |_| before.map_or("c", |_| "u"));
    format!("{}\n", json!({ "before": before, "after": after, "op": op }))
}

/// A version is good, cannot be decoded, or divides by zero.
#[test]
fn a_changelog_gives_the_query_over_its_good_rows() {
    let kinds = ["'false'", "'true'", ""].into_iter().cycle();
    for (seed, repeats) in seeds(6).zip(kinds) {
        let mut rng = Rng::with_seed(seed);
        let (mut current, mut log, mut undecodable) = (BTreeMap::<i64, Value>::new(), String::new(), 0);
        for version in 0..60 {
            let (id, n) = (rng.i64(0..8), [json!(0), json!("x"), json!(1), json!(2), json!(3)][rng.usize(..5)].clone());
            let new =
                (!current.contains_key(&id) || rng.u8(..5) > 0).then(|| json!({ "id": id, "n": n, "v": version }));
            undecodable += usize::from(new.is_some() && n == "x");
            log += &change(current.remove(&id).as_ref(), new.as_ref());
            current.extend(new.map(|new| (id, new)));
        }
        let good = current.values().filter(|row| row["n"].as_i64().is_some_and(|n| n != 0));
        let good = String::from_iter(good.map(|row| change(None, Some(row))));
        for query in ["SELECT id, 6 / n + v FROM t", "SELECT 6 / n, SUM(v) FROM t GROUP BY 6 / n"] {
            let run = |content: &str| {
                let tables = Tables::new();
                let mut ddl =
                    tables.source("t", "id INT PRIMARY KEY NOT ENFORCED, n INT, v INT", "debezium-json", content);
                ddl += "SET 'parallelism.default' = '2';";
                if !repeats.is_empty() {
                    ddl += &format!("SET 'table.exec.source.cdc-events-duplicate' = {repeats};");
                }
                (tables.run(&ddl, query), tables.rejects("stage"))
            };
            let (results, rejects) = run(&log);
            assert_eq!(results, run(&good).0, "seed {seed}: {query}");
            // A bounded job does not report the division of a version that is replaced later.
            let remaining = current.values().filter(|row| row["n"] == 0).count();
            assert_eq!(
                rejects,
                [vec!["decoding"; undecodable], vec!["expression"; remaining]].concat(),
                "seed {seed}: {query}"
            );
        }
    }
}

#[test]
fn a_change_that_would_leave_its_old_row_behind_fails_the_job() {
    let tables = Tables::new();
    let log = change(None, Some(&json!({ "n": 1 }))) + r#"{"before":null,"after":{"n":"x"},"op":"u"}"#;
    let ddl =
        tables.source("t", "n INT", "debezium-json", log) + "SET 'table.exec.source.cdc-events-duplicate' = 'false';";
    let error = error_of(&tables.script(&format!("{ON} {ddl}"), "SELECT COUNT(*), SUM(n) FROM t"));
    assert!(error.contains("cannot go to the rejects table"), "{error}");
}

#[test]
fn a_rejected_version_ends_the_previous_one_in_a_temporal_join() {
    let tables = Tables::new();
    let time = "ts AS TO_TIMESTAMP_LTZ(s, 0), WATERMARK FOR ts AS ts - INTERVAL '1' HOUR";
    let version = |s, n| json!({ "id": 1, "s": s, "n": n });
    let [first, bad, last] = [version(10, 1), version(20, 0), version(30, 3)];
    let log = change(None, Some(&first)) + &change(Some(&first), Some(&bad)) + &change(Some(&bad), Some(&last));
    let columns = format!("id INT PRIMARY KEY NOT ENFORCED, s INT, n INT, q AS 6 / n, {time}");
    let ddl = tables.source("rates", &columns, "debezium-json", log)
        + &tables.source("t", &format!("id INT, s INT, {time}"), "csv", "1,15\n1,25\n1,35\n");
    let query = "SELECT t.s, r.q FROM t JOIN rates FOR SYSTEM_TIME AS OF t.ts AS r ON t.id = r.id";
    assert_eq!(tables.run(&ddl, query), ["15|6", "35|2"]);
    assert_eq!(tables.rejects("stage, table_name"), ["expression|rates"]);
}

#[test]
fn a_rejected_version_without_a_time_fails_a_temporal_join_that_has_the_previous_one() {
    let time = "ts AS TO_TIMESTAMP_LTZ(s, 0), WATERMARK FOR ts AS ts - INTERVAL '1' HOUR";
    let query = "SELECT t.s, r.n FROM t JOIN rates FOR SYSTEM_TIME AS OF t.ts AS r ON t.id = r.id";
    let (first, untimed) = (json!({ "id": 1, "s": 10, "n": 1 }), json!({ "id": 1, "n": 2 }));
    let log = change(None, Some(&first)) + &change(Some(&first), Some(&untimed));
    let declare = |tables: &Tables| {
        tables.source("rates", &format!("id INT PRIMARY KEY NOT ENFORCED, s INT, n INT, {time}"), "debezium-json", &log)
            + &tables.source("t", &format!("id INT, s INT, {time}"), "csv", "1,15\n")
    };
    let tables = Tables::new();
    let error = error_of(&tables.script(&format!("{ON} {}", declare(&tables)), query));
    assert!(error.contains("has no event time") && error.contains("accept-inexact-output"), "{error}");

    let tables = Tables::new();
    let ddl = declare(&tables) + "SET 'execution.state-recovery.accept-inexact-output' = 'true';";
    assert_eq!(tables.run(&ddl, query), [""; 0]);
    assert_eq!(tables.rejects("stage, table_name"), ["event-time|rates, t"]);
}

#[test]
fn a_retraction_whose_row_was_not_rejected_fails_the_job() {
    for (bad, stage) in [(json!("bad"), "decoding"), (json!(0), "expression")] {
        let tables = Tables::new();
        let log = change(None, Some(&json!({ "n": 2 }))) + &change(Some(&json!({ "n": bad })), None);
        let ddl = tables.source("t", "n INT", "debezium-json", log);
        let insert =
            "CREATE TABLE hole (n INT) WITH ('connector' = 'blackhole'); INSERT INTO hole SELECT 6 / n FROM t;";
        let rejects =
            format!("CREATE TABLE rejects (stage STRING, error STRING) WITH ({});", tables.with("rejects", "json"));
        let error = error_of(&format!("{ON} {ddl} {rejects} {insert}"));
        assert!(error.contains(UNMATCHED) && error.contains("accept-inexact-output"), "{error}");
        table(&format!("{ON} SET 'execution.state-recovery.accept-inexact-output' = 'true'; {ddl} {rejects} {insert}"));
        assert_eq!(table(&format!("{rejects} SELECT stage FROM rejects")), [stage]);
        if stage == "expression" {
            let error = error_of(&format!("{} {ddl} {insert}", tables.outputs()));
            assert!(error.contains("in a retraction") && !error.contains(HINT), "{error}");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_deletion_by_key_passes_an_expression_that_fails_on_its_old_row() {
    let tables = Tables::new();
    let row = |id, n| json!({ "id": id, "n": n });
    let log = change(None, Some(&row(1, 2))) + &change(None, Some(&row(2, 3))) + &change(Some(&row(1, 0)), None);
    let source = tables.source("t", "id INT PRIMARY KEY NOT ENFORCED, n INT", "debezium-json", log);
    let server = perennial_test_servers::postgres::Server::start();
    server.sql("CREATE TABLE keyed (id int PRIMARY KEY, q int)");
    let keyed = format!(
        "CREATE TABLE keyed (id INT PRIMARY KEY NOT ENFORCED, q INT)
            WITH ('connector' = 'jdbc', 'url' = 'jdbc:{}', 'table-name' = 'keyed');",
        server.address()
    );
    // It also fails if the deletion has only its key.
    for filter in ["", "WHERE COALESCE(n, 0) < 9"] {
        let insert = format!("INSERT INTO keyed SELECT id, 6 / COALESCE(n, 0) FROM t {filter};");
        table(&format!("{ON} {} {source} {keyed} {insert}", tables.outputs()));
        assert_eq!(table(&format!("{keyed} SELECT * FROM keyed")), ["2|2"], "{filter}");
    }
}

/// The job has not read the row that the update repairs. The null in place of the error is no second bad row.
#[test]
fn an_update_repairs_an_older_row_in_an_upsert_sink() {
    for filter in ["", "WHERE region = 'eu'"] {
        let tables = Tables::new();
        let row = |id, n: Option<i32>| json!({ "id": id, "n": n, "region": "eu" });
        let log = change(Some(&row(1, Some(0))), Some(&row(1, Some(2))))
            + &change(None, Some(&row(2, None)))
            + &change(Some(&row(2, None)), None);
        let source =
            tables.source("t", "id INT PRIMARY KEY NOT ENFORCED, n INT, region STRING", "debezium-json", log).replace(
                "'debezium-json'",
                "'debezium-json', 'source.monitor-interval' = '20 ms', 'scan.cdc-events-duplicate' = 'false'",
            );
        let script = format!(
            "{ON} {} {source}
            CREATE TABLE keyed (id INT PRIMARY KEY NOT ENFORCED, q INT NOT NULL, region STRING) WITH ('connector' = 'print');
            INSERT INTO keyed SELECT id, 6 / n, region FROM t {filter};",
            tables.outputs()
        );
        let job = TestJob::start(&tables.job(&script, 1)).unwrap();
        tables.await_rejects(&job, 3);
        job.stop().unwrap();
        let mut rejects = table(&format!("{} SELECT stage, kind FROM rejects", tables.outputs()));
        rejects.sort();
        assert_eq!(rejects, ["expression|-U", "sink|+I", "sink|-D"], "{filter}");
    }
}

/// Another rejected row with the same operands does not hide it.
#[test]
fn after_a_rollback_the_retraction_of_an_accepted_row_fails_a_job_with_a_rejects_table() {
    let wrap = "SET 'table.exec.integer-overflow' = 'wrap';";
    let (share, product) = ("SELECT id, 6 / n FROM t", "SELECT id, (1 - n) * 65536 * 65536 FROM t");
    for (option, tolerant, strict, accepted) in
        [("", "SELECT id, 6 / NULLIF(n, 0) FROM t", share, "1|NULL"), (wrap, product, product, "1|0")]
    {
        let tables = Tables::new();
        let row = |id, n| json!({ "id": id, "n": n });
        let ddl = tables
            .source(
                "t",
                "id INT, n INT, f STRING METADATA FROM 'file.name'",
                "debezium-json",
                change(None, Some(&row(1, 0))),
            )
            .replace("'debezium-json'", "'debezium-json', 'source.monitor-interval' = '20 ms'");
        let job = |option: &str, query: &str| {
            // The retraction of a row has another file name than the row.
            let query = query.replace("FROM t", ", f FROM t");
            let script = format!(
                "{} {option} {ddl} CREATE TABLE o (a STRING, b STRING, f STRING) WITH ({});
                INSERT INTO o SELECT CAST(a AS STRING), CAST(b AS STRING), f FROM ({query}) AS q (a, b, f);",
                tables.outputs(),
                tables.with("results", "debezium-json")
            );
            tables.job(&script, 2)
        };
        let first = TestJob::start(&job(option, tolerant)).unwrap();
        tables.await_results(&first, &[accepted]);
        let rolled_back = TestJob::start_from(&first.stop().unwrap(), &job("", strict)).unwrap();
        let second = TestJob::start_from(&rolled_back.stop().unwrap(), &job(ON, strict)).unwrap();
        tables.write("t", "2", change(None, Some(&row(2, 0))) + &change(None, Some(&row(3, 0))));
        tables.await_rejects(&second, 2);
        let third = TestJob::start_from(&second.stop().unwrap(), &job(ON, strict)).unwrap();
        tables.write("t", "3", change(Some(&row(2, 0)), None));
        tables.await_rejects(&third, 3);
        tables.write("t", "4", change(Some(&row(1, 0)), None));
        let error = error_chain(&third.wait().unwrap_err());
        assert!(error.contains(UNMATCHED) && error.contains(r#"{"id":1,"n":0"#), "{error}");
    }
}

#[test]
fn a_select_says_that_it_does_not_use_the_rejects_table() {
    for (content, query) in
        [("x\n", "SELECT n FROM t"), ("0\n", "SELECT 1 / n FROM t"), ("0\n", "SELECT 1 / SUM(n) FROM t")]
    {
        let tables = Tables::new();
        let ddl = tables.outputs() + &tables.source("t", "n INT", "csv", content);
        let error = error_of(&format!("{ON} {ddl} {query}"));
        assert!(error.contains("a SELECT does not use the rejects table") && !error.contains(HINT), "{error}");
    }
}

#[test]
fn a_bounded_job_without_checkpoints_cannot_limit_the_rate() {
    let tables = Tables::new();
    let ddl = tables.source("t", "n INT", "csv", "1\nx\n") + BATCH + "SET 'execution.checkpointing.interval' = '0';";
    let error = error_of(&tables.script(&format!("{HINT}; {ddl}"), "SELECT n, n FROM t"));
    assert!(error.contains("without checkpoints") && error.contains("'100%'"), "{error}");
    assert_eq!(tables.run(&ddl, "SELECT n, n FROM t"), ["1|1"]);
}

#[test]
fn a_job_fails_above_the_rate() {
    let rows = String::from_iter((0..1000).map(|n| format!("{}\n", n % 20)));
    for (rate, fails) in [("", false), ("5%", false), ("4.9 %", true)] {
        let tables = Tables::new();
        let mut ddl = format!("{HINT}; {}", tables.source("t", "n INT", "csv", &rows));
        if !rate.is_empty() {
            ddl += &format!("SET 'table.exec.errors.max-rate' = '{rate}';");
        }
        let script = tables.script(&ddl, "SELECT COUNT(*), MAX(100 / n) FROM t");
        if fails {
            let error = error_of(&script);
            assert!(error.contains("rejected 50 rows while it read 1000") && error.contains("'4.9%'"), "{error}");
        } else {
            table(&script);
            assert_eq!((tables.results(), tables.rejects("stage").len()), (vec!["950|100".to_owned()], 50));
        }
    }
}

#[test]
fn a_table_that_could_not_take_the_rows_is_refused() {
    let insert = "CREATE TABLE hole (n INT) WITH ('connector' = 'blackhole'); INSERT INTO hole VALUES (1);";
    let declare = |columns: &str| format!("CREATE TABLE rejects ({columns}) WITH ('connector' = 'print');");
    for (ddl, expected) in [
        (String::new(), "there is no table or view `rejects`"),
        ("CREATE VIEW rejects AS SELECT 1;".to_owned(), "it is a view"),
        (declare("stage STRING"), "needs the column `error`"),
        (declare("error STRING, id INT"), "has no column `id`"),
        (declare("error INT"), "must be STRING"),
        (declare("error STRING PRIMARY KEY NOT ENFORCED"), "cannot have a PRIMARY KEY"),
        ("CREATE TABLE rejects (error STRING) WITH ('connector' = 'datagen');".to_owned(), "cannot be written"),
        (declare("error STRING") + "INSERT INTO rejects VALUES ('a');", "reads or writes it"),
        ("SET 'table.exec.errors.max-rate' = '0.1';".to_owned(), "a percentage"),
    ] {
        let error = error_of(&format!("{ON} {ddl} {insert}"));
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(table(&format!("{ON} SELECT 1")), ["1"]);
}

#[test]
fn the_option_comes_and_goes_with_the_state_of_a_job() {
    let tables = Tables::new();
    let monitored = "'csv', 'source.monitor-interval' = '20 ms'";
    let ddl = tables.source("t", "n INT", "csv", "1\n2\n").replace("'csv'", monitored);
    let job = |option: &str, parallelism| {
        tables.job(&tables.script(&format!("{option} {ddl}"), "SELECT COUNT(*), SUM(6 / n) FROM t"), parallelism)
    };
    let first = TestJob::start(&job("", 2)).unwrap();
    tables.await_results(&first, &["2|9"]);
    let savepoint = first.savepoint().unwrap();
    tables.write("t", "2", "3\n0\n4x\n");
    assert!(error_chain(&first.wait().unwrap_err()).contains(HINT));

    let second = TestJob::start_from(&savepoint, &job(ON, 3)).unwrap();
    tables.await_results(&second, &["3|11"]);
    let savepoint = second.stop().unwrap();
    assert_eq!(tables.rejects("raw_row"), ["4x", r#"{"n":0}"#]);

    let third = TestJob::start_from(&savepoint, &job("", 1)).unwrap();
    tables.write("t", "3", "6\n");
    tables.await_results(&third, &["4|12"]);
    third.stop().unwrap();
}

#[test]
fn jobs_share_a_table_which_gets_retractions_only_with_their_kind() {
    let tables = Tables::new();
    let row = json!({ "n": "x" });
    let source = tables.source("t", "n INT", "debezium-json", change(None, Some(&row)) + &change(Some(&row), None));
    let run = |columns: &str| {
        let rejects = format!("CREATE TABLE rejects ({columns}) WITH ({});", tables.with("rejects", "json"));
        let hole = "CREATE TABLE hole (n INT) WITH ('connector' = 'blackhole'); INSERT INTO hole SELECT * FROM t;";
        table(&format!("{ON} {source} {rejects} {hole}"));
    };
    run("error STRING");
    run("error STRING, kind STRING");
    assert_eq!(table(&format!("{} SELECT kind FROM rejects", tables.outputs())), ["+I", "-D", "NULL"]);
}

#[test]
fn chaos_counts_the_input_without_writing_the_table_and_copies_it() {
    let tables = Tables::new();
    let ddl = tables.source("t", "n INT", "csv", "1\n2x\n3\n");
    let script = tables.script(&format!("{ON} {ddl}"), "SELECT n, n FROM t");
    let script = Script::plan("job.sql", &script, tables.0.path()).unwrap();
    assert_eq!(script.count_input(|| false).unwrap(), 2);
    assert!(tables.rejects("stage").is_empty());
    assert_eq!(script.stored_tables(true), [("results".to_owned(), None), ("rejects".to_owned(), None)]);
}

#[test]
fn the_watermarks_of_a_source_keep_their_uid() {
    let tables = Tables::new();
    let ddl = tables.source("t", "n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts", "csv", "");
    let [off, on] = ["", ON].map(|option| {
        let script = tables.script(&format!("{option} {ddl}"), "SELECT n, ts FROM t");
        let mut operators =
            crate::signatures::plan("job", &script, None).vertices.into_iter().flat_map(|vertex| vertex.operators);
        operators.find(|operator| operator.name == "Watermarks").unwrap().uid
    });
    assert_eq!(off, on);
}
