//! A temporal join gives each row the version of its time, or fails if it cannot know that.

use std::fs;

use perennial_sql::run_script;

use crate::connectors::table;

const COLUMNS: &str =
    "k INT, v INT, s BIGINT, ts AS TO_TIMESTAMP_LTZ(s, 0), WATERMARK FOR ts AS ts - INTERVAL '1' MINUTE";

/// Declares a table whose files have these texts.
fn declare(dir: &tempfile::TempDir, name: &str, key: &str, format: &str, files: &[&str]) -> String {
    let path = dir.path().join(name);
    fs::create_dir(&path).unwrap();
    (0..).zip(files).for_each(|(number, text)| fs::write(path.join(format!("{number}")), text).unwrap());
    format!(
        "CREATE TABLE {name} ({COLUMNS}{key}) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = '{format}');",
        path.display()
    )
}

#[test]
fn a_deduplicated_version_counts_in_whatever_order_it_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let tables = declare(&dir, "orders", "", "csv", &["1,0,15\n1,0,25\n1,0,35\n1,0,45\n"])
        + &declare(&dir, "rates", "", "csv", &["1,1,10\n1,4,40\n", "1,3,30\n1,2,20\n"])
        + "CREATE VIEW versions AS SELECT k, v, ts
        FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS n FROM rates) WHERE n = 1;";
    let join = "FROM orders AS o JOIN versions FOR SYSTEM_TIME AS OF o.ts AS r ON o.k = r.k";
    for settings in ["SET 'parallelism.default' = '1';", "SET 'parallelism.default' = '2';", crate::batch_mode::BATCH] {
        let run = |query: &str| table(&format!("{settings} {tables} {query}"));
        assert_eq!(run(&format!("SELECT o.s, r.v {join}")), ["15|1", "25|2", "35|3", "45|4"], "{settings}");
        // The second join shares the deduplication, and has to end with the latest version.
        let both = format!("SELECT o.s, r.v, l.v, r.ts = l.ts {join} JOIN versions AS l ON o.k = l.k");
        assert_eq!(run(&both), ["15|1|4|FALSE", "25|2|4|FALSE", "35|3|4|FALSE", "45|4|4|TRUE"], "{settings}");
    }
}

#[test]
fn a_deletion_without_a_time_fails_the_job_if_its_key_has_a_version() {
    let script = |dir: &tempfile::TempDir, deleted: &str| {
        let changes = format!(
            r#"{{"after": {{"k": 1, "v": 7, "s": 10}}, "op": "c"}}
            {{"before": {deleted}, "op": "d"}}"#
        );
        format!(
            "SET 'table.exec.source.cdc-events-duplicate' = 'true'; {} {}
            SELECT o.s, r.v FROM orders AS o LEFT JOIN rates FOR SYSTEM_TIME AS OF o.ts AS r ON o.k = r.k",
            declare(dir, "orders", "", "csv", &["1,0,15\n1,0,25\n"]),
            declare(dir, "rates", ", PRIMARY KEY (k) NOT ENFORCED", "debezium-json", &[&changes]),
        )
    };
    let dir = || tempfile::tempdir().unwrap();
    assert_eq!(table(&script(&dir(), r#"{"k": 1, "s": 20}"#)), ["15|7", "25|NULL"]);
    assert_eq!(table(&script(&dir(), r#"{"k": 2}"#)), ["15|7", "25|7"]);
    let error = run_script(&script(&dir(), r#"{"k": 1}"#)).unwrap_err().to_string();
    assert!(error.contains("a deletion in the versioned table has no event time"), "{error}");

    let dir = dir();
    let insert = format!(
        "SET 'execution.state-recovery.accept-inexact-output' = 'true';
        CREATE TABLE joined (s BIGINT, v INT) WITH ('connector' = 'filesystem', 'path' = '{}/joined', 'format' = 'json');
        INSERT INTO joined SELECT",
        dir.path().display()
    );
    let accepted = script(&dir, r#"{"k": 1}"#).replace("SELECT", &insert) + "; SELECT * FROM joined";
    assert_eq!(table(&accepted), ["15|NULL", "25|NULL"]);
}

#[test]
fn a_deletion_with_the_old_time_applies_from_the_watermark_before_it() {
    let run = |more: &str| {
        let dir = tempfile::tempdir().unwrap();
        let changes = r#"{"after": {"k": 1, "v": 7, "s": 10}, "op": "c"}
            {"after": {"k": 2, "v": 8, "s": 160}, "op": "c"}
            {"before": {"k": 1, "v": 7, "s": 10}, "op": "d"}
            "#;
        table(&format!(
            "SET 'parallelism.default' = '1'; {} {}
            SELECT o.s, r.v FROM orders AS o LEFT JOIN rates FOR SYSTEM_TIME AS OF o.ts AS r ON o.k = r.k",
            declare(&dir, "orders", "", "csv", &["1,0,15\n1,0,95\n1,0,110\n"]),
            declare(
                &dir,
                "rates",
                ", PRIMARY KEY (k) NOT ENFORCED",
                "debezium-json",
                &[(changes.to_owned() + more).trim()]
            ),
        ))
    };
    assert_eq!(run(""), ["110|NULL", "15|7", "95|7"]);
    assert_eq!(run(r#"{"after": {"k": 1, "v": 9, "s": 99}, "op": "c"}"#).first().unwrap(), "110|9");
}
