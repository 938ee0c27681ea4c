//! Which edits to a job its savepoint allows.

use std::path::Path;
use std::time::Duration;

use perennial::testing::TestJob;
use perennial::{Args, JobError, StreamExecutionEnvironment};
use perennial_sql_expr::Value;

/// The columns of `b` may precede the query, with a colon. A time zone may follow it, after ` @ `; `default` sets none.
fn job(directory: &Path, query: &str) -> StreamExecutionEnvironment {
    planned_job(directory, query, &[])
}

fn planned_job(directory: &Path, query: &str, arguments: &[&str]) -> StreamExecutionEnvironment {
    let (query, zone) = query.split_once(" @ ").unwrap_or((query, "UTC"));
    let (columns, query) = query.split_once(": ").unwrap_or(("x INT, y INT", query));
    let files =
        format!("'connector' = 'filesystem', 'path' = '{}', 'source.monitor-interval' = '1 s'", directory.display());
    let script = format!(
        "SET 'table.local-time-zone' = '{zone}';
        CREATE TABLE a (x INT, y INT, p AS PROCTIME()) WITH ({files}, 'format' = 'csv');
        CREATE TABLE b ({columns}) WITH ({files}, 'format' = 'csv');
        CREATE TABLE cdc (x INT, y INT) WITH ({files}, 'format' = 'debezium-json', 'scan.cdc-events-duplicate' = 'false');
        CREATE TABLE other_cdc LIKE cdc;
        CREATE TABLE o (n BIGINT) WITH ('connector' = 'print');
        EXECUTE STATEMENT SET BEGIN INSERT INTO o {query}; END"
    );
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
    let arguments = arguments.iter().map(ToString::to_string).chain([format!("--script={script}")]);
    perennial_sql::job::build(&env, &Args::new(arguments.collect())).unwrap();
    env
}

/// Each `[old|new]` in the query is an edit.
fn restore(query: &str, accepts_differences: bool) -> Result<(), JobError> {
    // The parts repeat: common, old, new.
    let without = |skipped| query.split(['[', '|', ']']).enumerate().filter(move |(index, _)| index % 3 != skipped);
    let directory = tempfile::tempdir().unwrap();
    let [before, after] =
        [2, 1].map(|skipped| job(directory.path(), &String::from_iter(without(skipped).map(|(_, part)| part))));
    after.set_option("execution.state-recovery.ignore-unclaimed-state", &accepts_differences.to_string());
    let savepoint = TestJob::start(&before).unwrap().stop().unwrap();
    TestJob::start_from(&savepoint, &after)?.stop().map(drop)
}

#[track_caller]
fn assert_refused(reason: &str, queries: &[&str]) {
    for query in queries {
        let error = perennial_types::error_chain(&restore(query, false).expect_err(query));
        assert!(error.contains(reason), "{query}: {error}");
    }
}

#[test]
fn the_state_of_another_table_is_refused() {
    assert_refused(
        "cannot be read",
        &["SELECT COUNT(*) FROM [a|b]", "SELECT a.y - b.y FROM [a JOIN b|b JOIN a] ON a.x = b.x"],
    );
}

#[test]
fn a_new_operator_over_restored_updates_is_refused() {
    assert_refused(
        "is new",
        &[
            "SELECT [x|SUM(x)] FROM cdc",
            "SELECT SUM(x) FROM cdc [|; INSERT INTO o SELECT SUM(y) FROM cdc]",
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
fn edits_that_keep_all_results_are_restored() {
    for query in [
        "SELECT SUM(x) FROM a WHERE [x > 0 AND y > 0|y > 0 AND x > 0]",
        "SELECT [SUM(x) FROM a|total FROM (SELECT SUM(v) AS total FROM (SELECT x AS v FROM a))]",
        "SELECT SUM(x) FROM cdc [|; INSERT INTO o SELECT SUM(x) FROM other_cdc]",
        "x INT[|, z INT]: SELECT SUM(x) FROM b",
        // State follows its operator to another number.
        "[|SELECT COUNT(*) FROM b; INSERT INTO o] SELECT COUNT(*) FROM a",
        "SELECT SUM(x) FROM a WHERE [y = 1 UNION ALL SELECT SUM(x) FROM a WHERE y = 2|y = 2 UNION ALL SELECT SUM(x) FROM a WHERE y = 1]",
    ] {
        restore(query, false).expect(query);
    }
}

#[test]
fn a_changed_pattern_is_refused_and_a_changed_condition_needs_the_flag() {
    let query = |measure, pattern, condition| {
        format!(
            "SELECT n FROM a MATCH_RECOGNIZE (ORDER BY p MEASURES {measure} AS n PATTERN ({pattern}) DEFINE B AS {condition})"
        )
    };
    let renamed = query("[A|Z].x", "[A|Z] B", "[x > 0 AND y > 0|y > 0 AND x > 0]");
    restore(&renamed, false).unwrap();
    for changed in [query("A.x", "A B", "x [>|<] y"), query("[A|B].x", "A B", "x > y")] {
        assert_refused("`o/match-1` changes", &[&changed]);
        restore(&changed, true).expect(&changed);
    }
    restore(&query("A.x", "A[|+] B", "x > y"), true).unwrap_err();
}

#[test]
fn a_script_without_a_time_zone_takes_that_of_its_state() {
    let columns = "x INT, t TIMESTAMP_LTZ(3), WATERMARK FOR t AS t";
    let windows = "TABLE(TUMBLE(TABLE b, DESCRIPTOR(t), INTERVAL '1' DAY))";
    let rank = "ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY x)";
    for query in [
        format!("{columns}: SELECT HOUR(t) FROM b"),
        format!("{columns}: SELECT COUNT(*) FROM {windows} GROUP BY window_start, window_end"),
        format!("{columns}: SELECT x FROM (SELECT x, {rank} AS r FROM {windows}) WHERE r <= 2"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let job = |zone, arguments: &[&str]| planned_job(directory.path(), &format!("{query} @ {zone}"), arguments);
        let savepoint = TestJob::start(&job("Asia/Taipei", &[])).unwrap().stop().unwrap();
        let resume = |job| TestJob::start_from(&savepoint, &job).and_then(TestJob::stop).map(drop);
        let refusal = |job| perennial_types::error_chain(&resume(job).expect_err(&query));
        assert!(refusal(job("default", &[])).contains("`--time-zone Asia/Taipei`"), "{query}");
        assert!(!refusal(job("UTC", &[])).contains("--time-zone"), "{query}");
        resume(job("default", &["--time-zone=Asia/Taipei"])).expect(&query);
    }
}

#[test]
fn only_state_that_has_parsed_times_keeps_the_old_parser() {
    let day = "TO_DATE(CAST(x AS STRING), 'yyyyMMdd')";
    for (query, keeps) in [
        (format!("SELECT COUNT(*) FROM a GROUP BY {day}"), true),
        (format!("SELECT YEAR({day}) FROM a"), false),
        ("SELECT COUNT(*) FROM a GROUP BY x".to_owned(), false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let job = |arguments: &[&str]| planned_job(directory.path(), &query, arguments);
        let savepoint = TestJob::start(&job(&["--planner=2"])).unwrap().stop().unwrap();
        let resumed = TestJob::start_from(&savepoint, &job(&[])).and_then(TestJob::stop);
        let refusal = resumed.err().map(|error| perennial_types::error_chain(&error));
        assert_eq!(refusal.map(|it| it.contains("`--planner 2`")), keeps.then_some(true), "{query}");
    }
}

#[test]
fn only_values_that_reach_older_state_have_the_legacy_functions() {
    let run = |options: &str, factor: &str| {
        let directory = tempfile::tempdir().unwrap();
        let out = format!(
            "CREATE TABLE o (n INT, d DATE) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');",
            directory.path().display()
        );
        let script = format!(
            "--script={options} {out}
            CREATE TABLE t (n BIGINT) WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '30', 'fields.n.end' = '30');
            CREATE TABLE counts (n BIGINT) WITH ('connector' = 'blackhole');
            EXECUTE STATEMENT SET BEGIN
            INSERT INTO counts SELECT COUNT(*) FROM t GROUP BY TRY_CAST(n * {factor} AS INT);
            INSERT INTO o SELECT TRY_CAST(n * 100000000 AS INT), TO_DATE('2026-02-' || CAST(n AS STRING), 'yyyy-MM-dd') FROM t;
            END"
        );
        let env = StreamExecutionEnvironment::local();
        perennial_sql::job::build(&env, &Args::new(vec!["--planner=2".to_owned(), script])).unwrap();
        env.execute("legacy").map_err(|error| perennial_types::error_chain(&error))?;
        Ok::<_, String>(crate::connectors::table(&format!("{out} SELECT * FROM o")))
    };
    assert_eq!(run("", "2").unwrap(), ["NULL|NULL"]);
    let error = run("", "100000000").unwrap_err();
    assert!(error.contains("3000000000 does not fit INT") && error.contains("start without state"), "{error}");
    assert_eq!(run("SET 'table.exec.integer-overflow' = 'wrap';", "100000000").unwrap(), ["NULL|NULL"]);
}

#[test]
fn the_option_for_overflows_keeps_the_state() {
    let directory = tempfile::tempdir().unwrap();
    let job = |zone| job(directory.path(), &format!("SELECT SUM(y * 31) FROM cdc GROUP BY x * 31 @ {zone}"));
    let savepoint = TestJob::start(&job("UTC")).unwrap().stop().unwrap();
    TestJob::start_from(&savepoint, &job("UTC'; SET 'table.exec.integer-overflow' = 'wrap")).unwrap().stop().unwrap();
}

#[test]
fn another_name_of_utc_is_the_same_time_zone() {
    let columns = "x INT, t TIMESTAMP_LTZ(3), WATERMARK FOR t AS t";
    let windows = "TABLE(TUMBLE(TABLE b, DESCRIPTOR(t), INTERVAL '1' DAY))";
    let rank = "ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY x)";
    for query in [
        format!("{columns}: SELECT COUNT(*) FROM b GROUP BY CAST(t AS DATE)"),
        format!("{columns}: SELECT COUNT(*) FROM {windows} GROUP BY window_start, window_end"),
        format!("{columns}: SELECT x FROM (SELECT x, {rank} AS r FROM {windows}) WHERE r <= 2"),
    ] {
        restore(&format!("{query} @ [Etc/UTC|GMT]"), false).expect(&query);
        restore(&format!("{query} @ [Etc/UTC|default]"), false).expect(&query);
        assert_refused("Etc/GMT+1", &[&format!("{query} @ [Etc/GMT|Etc/GMT+1]")]);
    }
}

#[test]
fn a_difference_is_named_and_needs_the_flag() {
    for (query, difference) in [
        ("SELECT SUM([x|COALESCE(x, 0)]) FROM a", "drops its aggregate SUM(x)"),
        ("SELECT SUM(x) [|+ MAX(y)] FROM a", "has the new aggregate MAX(y)"),
        ("SELECT SUM(x) FROM a [|WHERE y > 0]", "`o/aggregate-1` changes its input"),
        ("SELECT x FROM cdc [|WHERE y > 0]", "`o/sink` changes its input"),
        ("SELECT [x|y] FROM a", "changes its column n from `x` to `y`"),
        ("SELECT [c|COUNT(*)] * COUNT(*) FROM (SELECT COUNT(*) AS c FROM a) GROUP BY c", "changes its column n"),
        ("[x INT, y|y INT, x] INT: SELECT SUM(x) FROM b", "origin of column x from `field 1` to `field 2`"),
        ("SELECT [x|SUM(x)] FROM a", "is new, and misses the rows that `source/a` has already read"),
        ("SELECT x FROM a [|; INSERT INTO o SELECT a.y FROM b JOIN a ON a.x = b.x]", "`o#2/join-1` is new"),
        ("[|SELECT COUNT(*) FROM b UNION ALL] SELECT COUNT(*) FROM a", "`o/sink` changes its input"),
        ("SELECT SUM(x) FROM cdc [|; INSERT INTO o SELECT y FROM cdc]", "`o#2/sink` is new"),
    ] {
        assert_refused(difference, &[query]);
        restore(query, true).expect(query);
    }
}

#[test]
fn no_flag_accepts_retractions_of_rows_that_an_operator_never_had() {
    for (query, reason) in [
        ("SELECT [x|SUM(x)] FROM cdc", "would get retractions"),
        ("[|SELECT COUNT(*) FROM b; INSERT INTO o] SELECT SUM(x) FROM cdc", "would get retractions"),
        (
            "[|SELECT SUM(s) FROM (SELECT SUM(y) AS s FROM a GROUP BY x); INSERT INTO o]
            SELECT MAX(s) FROM (SELECT SUM(y) AS s FROM a GROUP BY x)",
            "cannot be read",
        ),
        (
            "SELECT l.s - r.s FROM (SELECT x, SUM(y) AS s FROM a WHERE y [>|<] 0 GROUP BY x) l
            JOIN (SELECT x, SUM(y) AS s FROM a WHERE y [<|>] 0 GROUP BY x) r ON l.x = r.x",
            "Start without state",
        ),
    ] {
        let error = perennial_types::error_chain(&restore(query, true).expect_err(query));
        assert!(error.contains(reason), "{query}: {error}");
    }
}

#[test]
fn no_flag_gives_the_state_of_the_first_planner_to_another_plan() {
    let directory = tempfile::tempdir().unwrap();
    let query = "SELECT a.y FROM a, b, cdc WHERE a.x = cdc.x AND b.x = cdc.y";
    let [first, second] = [&["--planner=1"][..], &[]].map(|flags| move |path| planned_job(path, query, flags));
    let savepoint = TestJob::start(&first(directory.path())).unwrap().stop().unwrap();
    let optimized = second(directory.path());
    optimized.set_option("execution.state-recovery.ignore-unclaimed-state", "true");
    let error = perennial_types::error_chain(
        &TestJob::start_from(&savepoint, &optimized).unwrap().stop().map(drop).unwrap_err(),
    );
    assert!(error.contains("`--planner 1`"), "{error}");
    TestJob::start_from(&savepoint, &first(directory.path())).unwrap().stop().unwrap();
    restore(query, false).unwrap();
}

#[test]
fn a_job_with_truncated_times_keeps_them_across_savepoints() {
    let directory = tempfile::tempdir().unwrap();
    let query = "s STRING: SELECT COUNT(*) FROM b GROUP BY TO_TIMESTAMP_LTZ(s, 'yyyy-MM-dd HH:mm:ss.SSSSSS')";
    let truncating = || planned_job(directory.path(), query, &["--parsed-time-digits=3"]);
    let savepoint = TestJob::start(&truncating()).unwrap().stop().unwrap();
    let refused = TestJob::start_from(&savepoint, &job(directory.path(), query)).unwrap().stop().map(drop);
    let error = perennial_types::error_chain(&refused.unwrap_err());
    assert!(error.contains("`--parsed-time-digits 3`"), "{error}");
    TestJob::start_from(&savepoint, &truncating()).unwrap().stop().unwrap();
}

/// The keys in these savepoints have three and six fractional digits.
#[test]
fn parsed_times_in_a_key_are_restored_from_each_release() {
    let stored = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/parsed-times"));
    let script = std::fs::read_to_string(stored.join("job.sql")).unwrap();
    for release in ["0.1.3", "0.1.4"] {
        let savepoint = copy_of(&stored.join(release));
        let script = format!("SET 'execution.state-recovery.path' = '{}'; {script}", savepoint.path().display());
        perennial_sql::run_script(&script.replace("'rows-per-second' = '1'", "'rows-per-second' = '10000'"))
            .expect(release);
    }
}

/// The stored sums continue as one term each, and forget the huge and the infinite value that pass through them afterwards.
#[test]
fn rounded_sums_of_an_older_release_become_exact() {
    let stored = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/float-sums"));
    let script = std::fs::read_to_string(stored.join("job.sql")).unwrap();
    let resume = |script: &str| {
        let savepoint = copy_of(&stored.join("0.1.4"));
        let script = script.replace("'rows-per-second' = '1'", "'rows-per-second' = '10000'");
        let script = format!("SET 'execution.state-recovery.path' = '{}'; {script}", savepoint.path().display());
        perennial_sql::run_script(&script).unwrap()
    };
    resume(&script);

    // Only the other sink needs the flag.
    let out = tempfile::tempdir().unwrap();
    let files = format!("'filesystem', 'path' = '{}', 'format' = 'debezium-json'", out.path().display());
    let script = script.replace("'blackhole'", &files);
    let flag = "SET 'execution.state-recovery.ignore-unclaimed-state' = 'true';";
    let changes = resume(&format!("{flag}{script} RESET; SELECT * FROM o;")).remove(0).rows;
    assert!(changes.first().unwrap().kind.is_retraction(), "the job has started without its state");
    assert_eq!(changes.last().unwrap().values, [18.5, 4.625, 0.078125].map(Value::Float));
}

fn copy_of(savepoint: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in savepoint.read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }
    copy
}

/// Fails if a change to the planner alters uids or signatures, which users' savepoints depend on.
#[test]
fn a_savepoint_of_version_1_is_restored() {
    let stored = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/state-v1"));
    let savepoint = copy_of(&stored.join("savepoint"));
    let script = std::fs::read_to_string(stored.join("job.sql")).unwrap();
    let resume = |script: &str| {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
        env.set_option("execution.state-recovery.path", savepoint.path().to_str().unwrap());
        perennial_sql::job::build(&env, &Args::new(vec![format!("--script={script}")])).unwrap();
        TestJob::start(&env)?.stop().map(drop)
    };
    resume(&script).unwrap();
    let error = perennial_types::error_chain(&resume(&script.replace("AVG(n * 2)", "AVG(n * 3)")).unwrap_err());
    assert!(error.contains("drops its aggregate AVG((n * 2))"), "{error}");
}

#[test]
fn a_bounded_job_in_either_mode_follows_the_rule_for_changed_queries() {
    let resume = |old: &str, new: &str| {
        let [old, new] = [old, new].map(|text| {
            let (mode, query) = text.split_once(": ").unwrap();
            let script = format!(
                "SET 'execution.runtime-mode' = '{mode}'; CREATE TABLE o (n BIGINT) WITH ('connector' = 'blackhole');
                CREATE TABLE t (x INT, y INT) WITH ('connector' = 'datagen', 'number-of-rows' = '1000', 'rows-per-second' = '1');
                INSERT INTO o {query}"
            );
            let env = StreamExecutionEnvironment::local();
            env.enable_checkpointing(Duration::from_secs(3600));
            perennial_sql::job::build(&env, &Args::new(vec![format!("--script={script}")])).unwrap();
            env
        });
        let savepoint = TestJob::start(&old).unwrap().stop().unwrap();
        TestJob::start_from(&savepoint, &new)
            .and_then(TestJob::stop)
            .map(drop)
            .map_err(|it| perennial_types::error_chain(&it))
    };
    let mut failures = Vec::new();
    for (old, new, refusal) in [
        ("batch: SELECT x FROM t ORDER BY y", "batch: SELECT x AS a FROM (SELECT * FROM t) ORDER BY y", None),
        ("batch: SELECT SUM(x) FROM t", "batch: SELECT SUM(v) FROM (SELECT x AS v FROM t)", None),
        ("streaming: SELECT x FROM t", "batch: SELECT x FROM t", None),
        (
            "streaming: SELECT 1 / SUM(x) FROM t GROUP BY y UNION ALL SELECT x FROM t",
            "streaming: SELECT x FROM t UNION ALL SELECT 1 / SUM(x) FROM t GROUP BY y",
            None,
        ),
        ("batch: SELECT x FROM t ORDER BY x", "batch: SELECT x FROM t ORDER BY x DESC", Some("cannot be read")),
        (
            "batch: SELECT x FROM t ORDER BY x LIMIT 2",
            "batch: SELECT x FROM t ORDER BY x LIMIT 3",
            Some("cannot be read"),
        ),
        (
            "batch: SELECT x FROM t ORDER BY x",
            "batch: SELECT x FROM t WHERE y > 0 ORDER BY x",
            Some("changes its input"),
        ),
        (
            "batch: SELECT SUM(x) FROM t GROUP BY y",
            "streaming: SELECT SUM(x) FROM t GROUP BY y",
            Some("cannot be read"),
        ),
        ("streaming: SELECT DISTINCT x FROM t", "batch: SELECT DISTINCT x FROM t", Some("batch mode")),
        (
            "batch: SELECT b.y FROM t a LEFT JOIN t b ON a.x = b.x",
            "batch: SELECT a.y FROM t a LEFT JOIN t b ON a.x = b.x",
            Some("cannot be read"),
        ),
    ] {
        match (resume(old, new), refusal) {
            (Ok(()), None) => {}
            (Err(error), Some(reason)) if error.contains(reason) => {}
            (outcome, _) => failures.push(format!("{old} to {new}: {outcome:?}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
