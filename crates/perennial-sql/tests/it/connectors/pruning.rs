//! Row groups of Parquet files that a filter excludes.

use std::fs;

use perennial_formats::dynamic::open_parquet;
use perennial_formats::{FormatError, SkippedRecord};
use perennial_sql::run_script;

use super::table;

#[test]
fn only_row_groups_that_no_filter_accepts_are_skipped() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    let declare = |columns: &str| {
        format!(
            "CREATE TABLE t ({columns}) WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'parquet');"
        )
    };
    let columns = "n INT, s STRING, d DATE, ts TIMESTAMP(3)";
    let ddl = declare(columns);
    let row = |n, s| format!("({n}, '{s}', DATE '2025-01-{n:02}', TIMESTAMP '2025-01-{n:02} 00:00:00')");
    table(&format!("{ddl} INSERT INTO t VALUES {}, {}", row(2, "b"), row(30, "é")));

    // With damaged pages, a query fails exactly if it reads the row group.
    let mut files = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|file| fs::read(file).is_ok_and(|bytes| bytes.starts_with(b"PAR1"))).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    bytes[4..24].fill(0xff);
    fs::write(&file, bytes).unwrap();
    let is_read = |ddl: &str, filter: &str| match run_script(&format!("{ddl} SELECT * FROM t WHERE {filter}")) {
        Ok(results) => !results[0].rows.is_empty(),
        Err(error) if error.to_string().contains("Parquet") => true,
        Err(error) => panic!("{error}"),
    };
    for (skipping, reading) in [
        ("n < 2", "n <= 2"),
        ("30 < n", "30 <= n"),
        ("n = 5000000000", "n <> 2"),
        ("n IN (1, 31)", "n IN (1, 7)"),
        ("n BETWEEN 31 AND 40", "NOT (n BETWEEN 31 AND 40)"),
        ("n = 1 AND s LIKE '%x'", "n = 1 OR s LIKE '%x'"),
        ("n < 0 OR n > 30", "n < 0 OR n IS NULL"),
        ("s < 'b'", "s > 'z'"),
        ("d > DATE '2025-01-29' + INTERVAL '1' DAY", "d > DATE '2025-01-29'"),
        ("ts < TIMESTAMP '2025-01-02 00:00:00'", "ts < TIMESTAMP '2025-01-02 00:00:00.000001'"),
        ("n = 1 UNION ALL SELECT * FROM t WHERE n = 0", "n = 1 UNION ALL SELECT * FROM t"),
    ] {
        assert!(!is_read(&ddl, skipping), "{skipping}");
        assert!(is_read(&ddl, reading), "{reading}");
    }
    assert!(is_read(&declare("n STRING"), "n = '9'"), "numbers sort differently as text");
    assert!(is_read(&declare(&format!("{columns}, WATERMARK FOR ts AS ts")), "n = 1"));

    // Checkpoints count records, including the skipped ones.
    let mut rows = open_parquet(Box::new(fs::File::open(file).unwrap())).unwrap();
    rows.prune("n", &|_, _| true);
    for _ in 0..2 {
        assert!(matches!(rows.next_row(), Err(FormatError::BadRecord(problem)) if problem.is::<SkippedRecord>()));
    }
    assert!(matches!(rows.next_row(), Ok(None)));
}
