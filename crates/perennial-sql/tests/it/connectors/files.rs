use std::fs;

use tempfile::{TempDir, tempdir};

use super::{COUNTED, COUNTS, NUMBERS, assert_fails, assert_round_trip, await_rows, start, table};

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
}

#[test]
fn a_null_event_time_fails_only_an_operator_that_needs_it() {
    let directory = directory_of(&[("a", "1\nsoon\n2\n")]);
    let ddl = format!(
        "CREATE TABLE t (ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts) WITH ({}, 'csv.ignore-parse-errors' = 'true');",
        with(&directory, "csv")
    );
    let window = "GROUP BY TUMBLE(ts, INTERVAL '1' SECOND)";
    assert_eq!(table(&format!("{ddl} SELECT COUNT(*) FROM t WHERE ts IS NOT NULL {window}")), ["2"]);
    for query in [&format!("SELECT COUNT(*) FROM t {window}"), "SELECT ms FROM t ORDER BY ts"] {
        assert_fails(&format!("{ddl} {query}"), "the event time of a row is null");
    }
}

#[test]
fn watermarks_stay_with_their_files_without_chaining() {
    let directory = directory_of(&[("a", "1\n9000\n"), ("b", "2\n9000\n"), ("c", "3\n9000\n")]);
    let script = format!(
        "SET 'pipeline.operator-chaining.enabled' = 'false';
        CREATE TABLE t (ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts) WITH ({});
        SELECT COUNT(*) FROM t WHERE ms < 1000 GROUP BY TUMBLE(ts, INTERVAL '1' SECOND)",
        with(&directory, "csv")
    );
    assert_eq!(table(&script), ["3"]);
}

#[test]
fn an_event_time_has_milliseconds_and_a_text_that_is_no_time_equals_nothing() {
    let directory = directory_of(&[("a", "2026-01-01 00:00:00.123456,2026-01-01\n2026-01-02 00:00:00.000000,soon\n")]);
    let script = format!(
        "CREATE TABLE t (s STRING, d STRING, ts AS TO_TIMESTAMP_LTZ(s, 'yyyy-MM-dd HH:mm:ss.SSSSSS'), WATERMARK FOR ts AS ts) WITH ({});
        SELECT ts, CAST(ts AS DATE) = d FROM t",
        with(&directory, "csv")
    );
    assert_eq!(table(&script), ["2026-01-01 00:00:00.123|TRUE", "2026-01-02 00:00:00.000|NULL"]);
}

#[test]
fn an_error_names_the_option_that_reads_the_file() {
    for (bytes, option, value) in [
        (&b"[\n  {\"s\": \"\xc3\xa4\"}\n]\n"[..], "'json.multi-line'", "true"),
        (b"{\r\n  \"s\": \"\xc3\xa4\"\r\n}\r\n", "'json.multi-line'", "true"),
        (b"{\"s\": \"\xe4\"}\n", "'source.charset'", "windows-1252"),
        (b"{\0\"\0s\0\"\0:\0\"\0\xe4\0\"\0}\0\n\0", "'source.charset'", "UTF-16LE"),
    ] {
        let directory = tempdir().unwrap();
        fs::write(directory.path().join("a"), bytes).unwrap();
        let query = |more: &str| {
            format!("CREATE TABLE t (s STRING) WITH ({}{more}); SELECT * FROM t", with(&directory, "json"))
        };
        assert_fails(&query(""), option);
        assert_eq!(table(&query(&format!(", {option} = '{value}'"))), ["ä"]);
    }
}

#[test]
fn a_table_is_created_from_its_query() {
    let directory = tempdir().unwrap();
    let create = format!(
        "CREATE TABLE t WITH ({}) AS SELECT n, n * 2 AS `twice n` FROM numbers WHERE n < 3",
        with(&directory, "json")
    );
    assert_eq!(table(&format!("{NUMBERS} {create}; DROP TABLE numbers; SELECT `twice n` FROM t")), ["2", "4"]);
}

/// The table `changes`, from messages such as `u 1,5 1,7`: the operation, then `id,v` of the old row and of the new one, or `-`.
fn changelog(messages: &[&str]) -> (TempDir, String) {
    let row =
        |text: &str| text.split_once(',').map_or("null".to_owned(), |(id, v)| format!(r#"{{"id":{id},"v":{v}}}"#));
    let line = |message: &&str| {
        let [op, before, after] = message.split(' ').collect::<Vec<_>>().try_into().unwrap();
        format!("{{\"op\":\"{op}\",\"before\":{},\"after\":{}}}\n", row(before), row(after))
    };
    let directory = directory_of(&[("a", &messages.iter().map(line).collect::<String>())]);
    let ddl = format!(
        "CREATE TABLE changes (id INT PRIMARY KEY NOT ENFORCED, v INT, ts AS TO_TIMESTAMP_LTZ(v, 0), pt AS PROCTIME(),
            WATERMARK FOR ts AS ts - INTERVAL '1' HOUR) WITH ({});",
        with(&directory, "debezium-json")
    );
    (directory, ddl)
}

#[test]
fn repeated_changes_and_incomplete_old_rows_count_once() {
    let (_directory, ddl) =
        changelog(&["c - 1,5", "c - 2,6", "u - 1,7", "c - 2,6", "u 1,0 1,7", "c - 3,1", "d 3,0 -", "u 2,6 4,6"]);
    let query = "SET 'table.exec.source.cdc-events-duplicate' = 'true'; SELECT COUNT(*), SUM(id), SUM(v) FROM changes";
    assert_eq!(table(&format!("{ddl} {query}")), ["2|5|13"]);
}

#[test]
fn windows_and_temporal_joins_take_changelogs() {
    let (_directory, ddl) = changelog(&["c - 1,1", "c - 2,3", "c - 3,5", "c - 4,6", "d 2,3 -", "u 4,6 4,20"]);
    let run = |query: &str| table(&format!("{ddl} {query}"));
    assert_eq!(run("SELECT SUM(id) FROM changes GROUP BY SESSION(ts, INTERVAL '2' SECOND)"), ["1", "3", "4"]);
    // No test runs across the end of this window.
    assert_eq!(run("SELECT SUM(v) FROM changes GROUP BY TUMBLE(pt, INTERVAL '99999' DAY)"), ["26"]);
    let versions = directory_of(&[("a", "1,0,old\n1,10,new\n")]);
    let join = format!(
        "CREATE TABLE history (k INT, v INT, s STRING, ts AS TO_TIMESTAMP_LTZ(v, 0), WATERMARK FOR ts AS ts) WITH ({});
        CREATE VIEW versions AS SELECT * FROM history QUALIFY ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) = 1;
        SELECT id, s FROM changes c JOIN versions FOR SYSTEM_TIME AS OF c.ts AS r ON r.k = SIGN(c.id)",
        with(&versions, "csv")
    );
    assert_eq!(run(&join), ["1|old", "3|old", "4|new"]);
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
    let job = start(script);
    let query = sink + "SELECT * FROM o";
    await_rows(&job, &query, &["2"]);
    job.fail_all().unwrap();
    fs::rename(input.path().join(".b"), input.path().join("b")).unwrap();
    await_rows(&job, &query, &["2", "3"]);
    job.cancel().unwrap();
}
