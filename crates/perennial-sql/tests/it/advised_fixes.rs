//! The edit that an error advises keeps the job's state, and a similar edit that changes results does not.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use perennial::testing::{Savepoint, TestJob};
use perennial::{Args, StreamExecutionEnvironment};
use perennial_types::error_chain;

use crate::connectors::table;

const REJECTS: &str = "SET 'table.exec.errors.table' = 'rejects';";

/// `t` has inserts, and `cdc` all changes. A query that names no sink writes to `o`.
fn script(directory: &Path, statements: &str) -> String {
    let files = |name: &str, format: &str| {
        fs::create_dir_all(directory.join(name)).unwrap();
        format!("'connector' = 'filesystem', 'path' = '{}', 'format' = '{format}'", directory.join(name).display())
    };
    let (t, cdc, o) = (files("t", "json"), files("cdc", "debezium-json"), files("o", "debezium-json"));
    let watched = "'source.monitor-interval' = '10 ms'";
    let (settings, query) = statements.rsplit_once(';').unwrap_or(("RESET 'pipeline.name'", statements));
    let insert = if query.contains("INSERT") { "" } else { "INSERT INTO o" };
    // Its description is stored as a hash.
    let query = query.replace("LONG", &format!("(x{})", " + x - x".repeat(20)));
    format!(
        "CREATE TABLE t (k INT, x INT, y INT, s STRING, d DECIMAL(10, 2), f DOUBLE, ts TIMESTAMP(3), WATERMARK FOR ts AS ts)
            WITH ({t}, {watched});
        CREATE TABLE cdc (k INT, x INT, y INT, s STRING) WITH ({cdc}, {watched}, 'scan.cdc-events-duplicate' = 'false');
        CREATE TABLE o (k BIGINT, v DOUBLE) WITH ({o});
        CREATE TABLE rejects (error STRING) WITH ('connector' = 'blackhole');
        {settings}; {insert} {query}"
    )
}

fn job(directory: &Path, statements: &str) -> StreamExecutionEnvironment {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
    perennial_sql::job::build(&env, &Args::new(vec![format!("--script={}", script(directory, statements))])).unwrap();
    env
}

/// The text before and after its edits, each of which is written as `{old|new}`.
fn versions(text: &str) -> [String; 2] {
    let parts = || text.split(['{', '|', '}']).enumerate();
    [2, 1].map(|skipped| parts().filter(|(index, _)| index % 3 != skipped).map(|(_, part)| part).collect())
}

/// Runs each version from the savepoint of the one before.
fn deploy_in_turn(versions: &[&str]) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let mut savepoint: Option<Savepoint> = None;
    for version in versions {
        let env = job(directory.path(), version);
        let started = savepoint.as_ref().map_or_else(|| TestJob::start(&env), |from| TestJob::start_from(from, &env));
        savepoint = Some(started.and_then(TestJob::stop).map_err(|error| error_chain(&error))?);
    }
    Ok(())
}

const MINUTES: &str = "TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' MINUTE))";

#[test]
fn an_advised_fix_and_its_rollback_keep_the_state() {
    let mut refused = Vec::new();
    for edit in [
        "SELECT k, MAX(x / {y|NULLIF(y, 0)}) FROM cdc GROUP BY k",
        "SELECT k, SUM(MOD(x, {y + 1|NULLIF(y + 1, 0)})) + MIN(y / NULLIF(x, 0)) FROM cdc GROUP BY k",
        "SELECT k, AVG(x / {d|NULLIF(d, 0)}) FROM t GROUP BY k",
        "SELECT k, VAR_POP(CAST(LONG / {y|NULLIF(y, 0)} AS DOUBLE)) FROM cdc GROUP BY k",
        "SELECT x / {(y - 1)|NULLIF(y - 1, 0)}, COUNT(*) FROM cdc GROUP BY x / {(y - 1)|NULLIF(y - 1, 0)}",
        "SELECT k, COUNT(*) FROM cdc WHERE LONG / {y|NULLIF(y, 0)} > 1 AND {|TRY_}CAST(s AS INT) > 0 GROUP BY k",
        "SELECT k, SUM(x) / {SUM(y)|NULLIF(SUM(y), 0)} AS v FROM cdc GROUP BY k ORDER BY v LIMIT 3",
        "SELECT t.k, t.x FROM t LEFT JOIN cdc ON {|TRY_}CAST(t.s AS INT) = cdc.k AND t.x / {cdc.y|NULLIF(cdc.y, 0)} > 1",
        "SELECT t.k, v FROM t JOIN (SELECT k, LONG / {y|NULLIF(y, 0)} AS v FROM cdc) c ON t.k = c.k",
        "SELECT k, SUM({|TRY_}CAST(s AS INT)) OVER (PARTITION BY k ORDER BY ts) FROM t",
        "SELECT * FROM t MATCH_RECOGNIZE (PARTITION BY k ORDER BY ts MEASURES A.x AS v PATTERN (A) DEFINE A AS x / {y|NULLIF(y, 0)} > 1)",
        &format!("SELECT k, COUNT(*) FROM {MINUTES} {{|WHERE ts IS NOT NULL}} GROUP BY k, window_start, window_end"),
        "SELECT k, SUM(x) OVER (PARTITION BY k ORDER BY ts) FROM t WHERE x > 0 {|AND ts IS NOT NULL}",
        "CREATE TABLE n (x INT NOT NULL) WITH ('connector' = 'print'); INSERT INTO n SELECT x FROM t {|WHERE x IS NOT NULL}",
        "SET 'table.exec.sink.not-null-enforcer' = '{ERROR|DROP}'; SELECT k, SUM(x) FROM t GROUP BY k",
        "SET 'table.exec.integer-overflow' = '{error|wrap}'; SELECT k, SUM(x * y) FROM cdc GROUP BY k",
        "SET 'table.exec.integer-overflow' = 'wrap'; SELECT k, SUM(x / {y|NULLIF(y, 0)}) FROM cdc GROUP BY k",
        "CREATE TABLE m (v {INT|BIGINT}) WITH ('connector' = 'print'); INSERT INTO m SELECT CAST(COUNT(*) AS {INT|BIGINT}) FROM t",
        "CREATE TABLE m (v DECIMAL({10|38}, 2)) WITH ('connector' = 'print'); INSERT INTO m SELECT SUM(d) FROM t",
        &format!("{{|{REJECTS}}} SELECT k, MAX(x / y) FROM cdc GROUP BY k"),
        &format!("{REJECTS} SELECT k, MAX(x / {{y|NULLIF(y, 0)}}) FROM t GROUP BY k"),
    ] {
        let [old, new] = versions(edit);
        refused.extend(deploy_in_turn(&[&old, &new, &old]).err().map(|error| format!("{edit}: {error}")));
    }
    assert!(refused.is_empty(), "{}", refused.join("\n\n"));
}

#[test]
fn a_type_may_widen_but_not_narrow() {
    for edit in [
        "SELECT k, SUM({x|CAST(x AS BIGINT)}) AS v FROM cdc GROUP BY k ORDER BY v LIMIT 3",
        "SELECT {x|CAST(x AS BIGINT)} * y, COUNT(*) FROM cdc GROUP BY {x|CAST(x AS BIGINT)} * y",
        "CREATE TABLE m (n BIGINT PRIMARY KEY NOT ENFORCED, v DECIMAL({10|20}, 2)) WITH ('connector' = 'print');
        INSERT INTO m SELECT COUNT(*), SUM(d) FROM t GROUP BY k",
    ] {
        let [old, new] = versions(edit);
        deploy_in_turn(&[&old, &new]).expect(edit);
        deploy_in_turn(&[&new, &old]).expect_err(edit);
    }
}

#[test]
fn an_edit_that_could_change_stored_values_is_refused_in_the_words_of_sql() {
    for edit in [
        "SELECT k, MAX(x / {y|NULLIF(y, 1)}) FROM cdc GROUP BY k",
        "SELECT k, MAX(f / {f|NULLIF(f, 0)}) FROM t GROUP BY k",
        "SELECT k, MAX(f / {y|NULLIF(y, 0)}) FROM t GROUP BY k",
        "SELECT k, MAX({x|NULLIF(x, 0)} / y) FROM cdc GROUP BY k",
        "SELECT k, MAX(LONG / {y|NULLIF(k, 0)}) FROM cdc GROUP BY k",
        "SELECT k, MAX({|COALESCE(}TRY_CAST(s AS INT){|, 0)}) FROM cdc GROUP BY k",
        "SELECT k, MAX(x / y) + MAX(x / {y|NULLIF(y, 0)}) FROM t GROUP BY k",
        "SELECT k, COUNT(*) FROM t {|WHERE ts IS NOT NULL} GROUP BY k",
        &format!("SELECT k, COUNT(*) FROM {MINUTES} {{|WHERE x IS NOT NULL}} GROUP BY k, window_start, window_end"),
        "CREATE TABLE m (v DECIMAL(10, {2|1})) WITH ('connector' = 'print'); INSERT INTO m SELECT SUM(d) FROM t",
        "SET 'table.exec.integer-overflow' = 'wrap';
        SELECT {x|CAST(x AS BIGINT)} * y, COUNT(*) FROM cdc GROUP BY {x|CAST(x AS BIGINT)} * y",
        &format!("{REJECTS} SELECT k, COUNT(*) + MAX(x / {{y|NULLIF(y, 0)}}) FROM cdc GROUP BY k"),
        &format!("{REJECTS} SELECT k, COUNT(*) FROM cdc WHERE {{x|CAST(x AS BIGINT)}} * y > 0 GROUP BY k"),
    ] {
        let [old, new] = versions(edit);
        let error = deploy_in_turn(&[&old, &new]).expect_err(edit);
        assert!(["#[record", "migrate_state_from", "uid"].iter().all(|rust| !error.contains(rust)), "{edit}: {error}");
    }
}

#[test]
fn state_remembers_that_its_job_has_rejected_updates() {
    let [plain, guarded] = versions("SELECT k, COUNT(*) + MAX(x / {y|NULLIF(y, 0)}) FROM cdc GROUP BY k");
    let error = deploy_in_turn(&[&format!("{REJECTS} {plain}"), &plain, &guarded]).unwrap_err();
    assert!(error.contains("rows that the job has skipped"), "{error}");
    deploy_in_turn(&[&plain, &format!("{REJECTS} {guarded}")]).unwrap();
}

#[test]
fn a_table_with_rejected_updates_keeps_its_checks() {
    let source = |columns: &str, option: &str| {
        format!(
            "CREATE TABLE u ({columns}) WITH ('scan.cdc-events-duplicate' = 'false'{option}) LIKE cdc (OVERWRITING OPTIONS);
            SELECT k, COUNT(*) FROM u GROUP BY k"
        )
    };
    let timed = |cast: &str, delay: &str| {
        source(&format!("ts AS {cast}(s AS TIMESTAMP(3)), WATERMARK FOR ts AS ts - INTERVAL '{delay}' SECOND"), "")
    };
    for edit in [
        timed("{|TRY_}CAST", "1"),
        source("z AS k", "{|, 'debezium-json.ignore-parse-errors' = 'true'}"),
        "CREATE TABLE n (x INT {NOT NULL|}) WITH ('connector' = 'print'); INSERT INTO n SELECT x FROM cdc".to_owned(),
    ] {
        let [old, new] = versions(&edit);
        deploy_in_turn(&[&old, &format!("{REJECTS} {new}")]).expect(&edit);
        let error = deploy_in_turn(&[&format!("{REJECTS} {old}"), &format!("{REJECTS} {new}")]).expect_err(&edit);
        assert!(error.contains("rows that the job has skipped"), "{edit}: {error}");
    }
    let [old, new] = versions(&format!("{REJECTS} {}", timed("CAST", "{1|2}")));
    deploy_in_turn(&[&old, &new]).unwrap();
}

/// The retraction of a row that only the earlier query has accepted [fails the job](crate::rejects).
#[test]
fn a_rejects_table_deploys_after_a_rollback() {
    for edit in [
        "SET 'table.exec.integer-overflow' = '{wrap|error}'; SELECT k, SUM(x * y) FROM cdc GROUP BY k",
        "SELECT k, COUNT(*) + MAX(x / {NULLIF(y, 0)|y}) FROM cdc GROUP BY k",
    ] {
        let [tolerant, strict] = versions(edit);
        deploy_in_turn(&[&tolerant, &strict, &format!("{REJECTS} {strict}")]).expect(edit);
    }
}

#[test]
fn state_remembers_that_it_may_have_rows_which_a_rejects_table_could_not_decode() {
    for query in [
        "SELECT k, COUNT(*) FROM u GROUP BY k",
        "CREATE TABLE n (k INT PRIMARY KEY NOT ENFORCED) WITH ('connector' = 'print'); INSERT INTO n SELECT k FROM u WHERE x > 0",
    ] {
        let [tolerant, strict] = versions(&format!(
            "CREATE TABLE u WITH ('debezium-json.ignore-parse-errors' = '{{true|false}}') LIKE cdc (OVERWRITING OPTIONS); {query}"
        ));
        let error = deploy_in_turn(&[&tolerant, &strict, &strict, &format!("{REJECTS} {strict}")]).expect_err(query);
        assert!(error.contains("would take their retractions"), "{query}: {error}");
        deploy_in_turn(&[&tolerant, &strict, &format!("{REJECTS} {tolerant}")]).expect(query);
    }
}

#[test]
fn a_fixed_job_continues_its_results_past_the_bad_row() {
    for (edit, bad, expected) in [
        ("SELECT k, SUM(x / {y|NULLIF(y, 0)}) FROM cdc GROUP BY k", r#""x": 7, "y": 0"#, "1|13.0"),
        ("SELECT k, SUM(LONG / {y|NULLIF(y, 0)}) FROM cdc GROUP BY k", r#""x": 7, "y": 0"#, "1|13.0"),
        ("SELECT k, SUM({|TRY_}CAST(s AS INT)) AS v FROM cdc GROUP BY k ORDER BY v LIMIT 1", r#""s": "?""#, "1|13.0"),
        (
            "SELECT k, SUM({x|CAST(x AS BIGINT)} * y) AS v FROM cdc GROUP BY k ORDER BY v LIMIT 1",
            r#""x": 65536, "y": 65536"#,
            "1|4.294967309E9",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let put = |name: &str, lines: &[String]| {
            fs::write(directory.path().join("new"), lines.join("\n") + "\n").unwrap();
            fs::rename(directory.path().join("new"), directory.path().join("cdc").join(name)).unwrap();
        };
        let change =
            |op: &str, side: &str, fields: &str| format!(r#"{{"op": "{op}", "{side}": {{"k": 1, {fields}}}}}"#);
        let good = |op, side, x: u8| change(op, side, &format!(r#""x": {x}, "y": 1, "s": "{x}""#));
        let query = script(directory.path(), "INSERT").replace("INSERT", "SELECT * FROM o");
        let await_result = |job: &TestJob, expected: &str| {
            let deadline = Instant::now() + Duration::from_secs(120);
            while table(&query) != [expected] {
                assert!(Instant::now() < deadline, "{edit}: {:?}", table(&query));
                job.checkpoint().unwrap();
            }
        };
        let [old, new] = versions(edit).map(|version| job(directory.path(), &version));
        put("1", &[good("c", "after", 2), good("c", "after", 3)]);
        let running = TestJob::start(&old).unwrap();
        await_result(&running, "1|5.0");
        let savepoint = running.stop().unwrap();
        put("2", &[change("c", "after", bad), good("d", "before", 2), good("c", "after", 10)]);
        let running = TestJob::start_from(&savepoint, &new).unwrap();
        await_result(&running, expected);
        running.cancel().unwrap();
    }
}
