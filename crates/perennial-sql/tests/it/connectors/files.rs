use std::fs;
use std::time::{Duration, Instant};

use perennial::testing::TestJob;
use perennial::{Args, StreamExecutionEnvironment};
use tempfile::{TempDir, tempdir};

use super::{COUNTED, COUNTS, NUMBERS, assert_fails, assert_round_trip, table};

fn with(directory: &TempDir, format: &str) -> String {
    format!("'connector' = 'filesystem', 'path' = '{}', 'format' = '{format}'", directory.path().display())
}

fn directory_of(files: &[(&str, &str)]) -> TempDir {
    let directory = tempdir().unwrap();
    files.iter().for_each(|(name, text)| fs::write(directory.path().join(name), text).unwrap());
    directory
}

#[test]
fn all_types_round_trip() {
    for (format, more) in
        [("json", ""), ("csv", ", 'csv.null-literal' = '-'"), ("avro", ""), ("parquet", ""), ("debezium-json", "")]
    {
        assert_round_trip(&(with(&tempdir().unwrap(), format) + more));
    }
}

#[test]
fn partitions_are_directories() {
    for format in ["csv", "parquet"] {
        let directory = tempdir().unwrap();
        let ddl = format!(
            "CREATE TABLE t (`_s` STRING, twice AS n * 2, n INT, d DATE) PARTITIONED BY (d, `_s`)
            WITH ({}, 'sink.shuffle-by-partition.enable' = 'true', 'sink.parallelism' = '2');",
            with(&directory, format)
        );
        let insert =
            "INSERT INTO t VALUES ('../ä=%41', 1, DATE '2025-01-02'), (CAST(NULL AS STRING), 2, CAST(NULL AS DATE));";
        assert_eq!(table(&format!("{ddl} {insert} SELECT * FROM t")), ["../ä=%41|2|1|2025-01-02", "NULL|4|2|NULL"]);
        assert!(directory.path().join("d=2025-01-02/%5Fs=..%2Fä%3D%2541").is_dir());
        assert_eq!(table(&format!("{ddl} SELECT d FROM t")), ["2025-01-02", "NULL"]);
        assert_fails(&format!("{ddl} INSERT INTO t (`_s`) SELECT REPEAT('x', 300)"), "is too long");
        fs::rename(directory.path().join("d=2025-01-02"), directory.path().join("d=soon")).unwrap();
        assert_fails(&format!("{ddl} SELECT * FROM t"), "is not a valid DATE");
    }
}

#[test]
fn metadata_describes_the_file() {
    let directory = directory_of(&[("a", "1\n"), ("b", "22\n")]);
    let script = format!(
        "CREATE TABLE t (`file.name` STRING METADATA, n INT, bytes_ STRING METADATA FROM 'file.size', p STRING METADATA FROM 'file.path',
            m TIMESTAMP_LTZ(3) METADATA FROM 'file.modification-time') WITH ({});
        SELECT `file.name`, n, bytes_, RIGHT(p, 2) FROM t WHERE m > NOW() - INTERVAL '1' HOUR",
        with(&directory, "csv")
    );
    assert_eq!(table(&script), ["a|1|2|/a", "b|22|3|/b"]);
}

#[test]
fn a_changelog_keeps_its_order() {
    for (key, more) in [("", ""), ("", ", 'sink.parallelism' = '2'"), ("PRIMARY KEY NOT ENFORCED", "")] {
        let directory = tempdir().unwrap();
        let ddl = format!("CREATE TABLE t (k INT {key}, c BIGINT) WITH ({}{more});", with(&directory, "debezium-json"));
        assert_eq!(table(&format!("{NUMBERS} {ddl} INSERT INTO t {COUNTS}; SELECT * FROM t")), COUNTED);
    }
}

#[test]
fn a_changelog_with_a_primary_key_has_one_row_for_a_key_at_any_time() {
    let directory = tempdir().unwrap();
    let script = format!(
        "{NUMBERS} CREATE TABLE t (k INT PRIMARY KEY NOT ENFORCED, n INT, id STRING) WITH ({});
        INSERT INTO t SELECT k, n, UUID() FROM (SELECT MOD(n, 7) AS k, MAX(n) AS most FROM numbers GROUP BY MOD(n, 7)) LEFT JOIN numbers ON n = most;
        SELECT * FROM t",
        with(&directory, "debezium-json")
    );
    let mut live = std::collections::BTreeMap::new();
    for row in perennial_sql::run_script(&script).unwrap().pop().unwrap().rows {
        if row.kind.is_retraction() {
            assert_eq!(live.remove(row.get(0)), Some(row.values));
        } else {
            assert_eq!(live.insert(row.get(0).clone(), row.values), None);
        }
    }
    assert_eq!(live.len(), 7);
}

#[test]
fn a_second_job_cannot_add_to_a_changelog() {
    let directory = tempdir().unwrap();
    let ddl = format!("CREATE TABLE t (n INT) WITH ({});", with(&directory, "debezium-json"));
    assert_fails(&format!("{ddl} INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)"), "part-");
    assert_eq!(table(&format!("{ddl} SELECT * FROM t")), ["1"]);
}

#[test]
fn a_full_file_is_rolled_and_two_sinks_share_a_directory() {
    let directory = tempdir().unwrap();
    let script = format!(
        "CREATE TABLE t (n INT, f STRING METADATA FROM 'file.name' VIRTUAL) WITH ({}, 'sink.rolling-policy.file-size' = '1b');
        EXECUTE STATEMENT SET BEGIN INSERT INTO t VALUES (1), (2); INSERT INTO t VALUES (3); END;
        SELECT SUM(n), COUNT(DISTINCT f) FROM t",
        with(&directory, "csv")
    );
    assert_eq!(table(&script), ["6|3"]);
}

#[test]
fn rows_are_late_only_by_the_watermark_of_their_own_file() {
    let script = |directory: &TempDir| {
        format!(
            "SET 'parallelism.default' = '1';
            CREATE TABLE t (ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND) WITH ({}, 'csv.null-literal' = '-');
            SELECT COUNT(*) FROM t WHERE ms < 1000 GROUP BY TUMBLE(ts, INTERVAL '1' SECOND)",
            with(directory, "csv")
        )
    };
    for (files, expected) in [
        (&[("a", "1\n1998\n2\n")][..], "2"),
        (&[("a", "1\n1999\n2\n")], "1"),
        // Too small an advance to be emitted.
        (&[("a", "1\n1900\n2000\n2\n")], "2"),
        (&[("a", "1\n9000\n"), ("b", "2\n9000\n"), ("c", "3\n9000\n4\n")], "3"),
    ] {
        assert_eq!(table(&script(&directory_of(files))), [expected], "{files:?}");
    }
    assert_fails(&script(&directory_of(&[("a", "-\n")])), "the event time `t.ts` of a row is null");
}

#[test]
fn null_in_a_required_column_fails_or_is_dropped() {
    let directory = tempdir().unwrap();
    let script = format!(
        "CREATE TABLE t (n INT NOT NULL) WITH ({}); INSERT INTO t SELECT NULLIF(n, 1) FROM (VALUES (1), (2)) AS v (n); SELECT * FROM t",
        with(&directory, "json")
    );
    assert_fails(&script, "the column `n` of `t` is NOT NULL");
    assert_eq!(table(&format!("SET 'table.exec.sink.not-null-enforcer' = 'DROP'; {script}")), ["2"]);
}

/// Takes checkpoints until a query gives these rows.
fn await_rows(job: &TestJob, query: &str, expected: &[&str]) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while table(query) != expected {
        assert!(Instant::now() < deadline, "{:?} instead of {expected:?}", table(query));
        job.checkpoint().unwrap();
    }
}

#[test]
fn new_files_close_windows_despite_an_idle_subtask_and_a_failure() {
    let input = directory_of(&[("a", "1\n2\n1000\n"), (".b", "1001\n1002\n2000\n")]);
    let output = tempdir().unwrap();
    let sink = format!("CREATE TABLE o (c BIGINT) WITH ({});", with(&output, "parquet"));
    let script = format!(
        "SET 'table.exec.source.idle-timeout' = '100 ms'; {sink}
        CREATE TABLE t (ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts) WITH ({}, 'source.monitor-interval' = '10 ms');
        INSERT INTO o SELECT COUNT(*) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' SECOND)",
        with(&input, "csv")
    );
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(3).enable_checkpointing(Duration::from_secs(3600));
    perennial_sql::job::build(&env, &Args::new(vec!["--script".into(), script])).unwrap();
    let job = TestJob::start(&env).unwrap();
    let query = sink + "SELECT * FROM o";
    await_rows(&job, &query, &["2"]);
    job.fail_all().unwrap();
    fs::rename(input.path().join(".b"), input.path().join("b")).unwrap();
    await_rows(&job, &query, &["2", "3"]);
    job.cancel().unwrap();
}
