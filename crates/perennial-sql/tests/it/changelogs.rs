//! Debezium's repeated changes and incomplete before images, with and without the state of an older planner.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use perennial::testing::{Savepoint, TestJob};
use perennial::{Args, StreamExecutionEnvironment};
use perennial_sql::run_script;
use perennial_types::error_chain;
use serde_json::json;
use tempfile::{TempDir, tempdir};

use crate::connectors::table;

const KEY: &str = "PRIMARY KEY NOT ENFORCED";
const EXACT: &str = "SET 'table.exec.source.cdc-events-duplicate' = 'false';";
const SUM: &str = "SELECT SUM(amount) FROM orders";

/// Adds a file of changes such as `u 1,a,5 1,-,7`: the operation, then `id,note,amount` before and after it. `-` is null.
fn add(directory: &Path, name: &str, changes: &[&str]) {
    let row = |text: &str| {
        let [id, note, amount] = Vec::from_iter(text.split(',')).try_into().ok()?;
        let note = (note != "-").then_some(note);
        Some(json!({ "id": id.parse::<i32>().ok(), "note": note, "amount": amount.parse::<i32>().ok() }))
    };
    let line = |change: &&str| {
        let [op, before, after] = Vec::from_iter(change.split(' ')).try_into().unwrap();
        json!({ "op": op, "before": row(before), "after": row(after) }).to_string() + "\n"
    };
    fs::create_dir_all(directory.join("orders")).unwrap();
    fs::write(directory.join("orders").join(name), String::from_iter(changes.iter().map(line))).unwrap();
}

fn declare(directory: &Path, key: &str, options: &str) -> String {
    format!(
        "CREATE TABLE orders (id INT {key}, note STRING, amount INT)
        WITH ('connector' = 'filesystem', 'path' = '{}/orders', 'format' = 'debezium-json'{options});",
        directory.display()
    )
}

fn orders(key: &str, changes: &[&str]) -> (TempDir, String) {
    let directory = tempdir().unwrap();
    add(directory.path(), "1", changes);
    let ddl = declare(directory.path(), key, "");
    (directory, ddl)
}

#[test]
fn a_keyed_changelog_is_right_by_default() {
    let (_directory, ddl) = orders(
        KEY,
        &["c - 1,a,1", "c - 2,b,5", "c - 2,b,5", "d 1,-,- -", "c - 3,c,2", "u - 3,c,4", "c - 4,d,8", "d 4,,0 -"],
    );
    for mode in ["streaming", "batch"] {
        let run = |query| table(&format!("SET 'execution.runtime-mode' = '{mode}'; {ddl} {query}"));
        assert_eq!(run(SUM), ["9"], "{mode}");
        assert_eq!(run("SELECT * FROM orders"), ["2|b|5", "3|c|4"], "{mode}");
    }
}

#[test]
fn a_filtered_copy_retracts_rows_that_the_job_has_not_read() {
    let changes = ["d 1,open,1 -", "u 2,open,2 2,done,2", "u 3,open,3 3,open,4", "u 3,-,- 3,open,5", "d 3,-,- -"];
    let copy = "INSERT INTO copied SELECT * FROM orders WHERE note = 'open';";
    let written = |directory: &Path, sink: &str, column: &str| {
        let files =
            fs::read_dir(directory.join(sink)).unwrap().map(|file| fs::read_to_string(file.unwrap().path()).unwrap());
        let change = |line: &str| {
            let event: serde_json::Value = serde_json::from_str(line).unwrap();
            if event["op"] == "d" {
                format!("-{}", event["before"][column])
            } else {
                format!("+{}", event["after"][column])
            }
        };
        Vec::from_iter(String::from_iter(files).lines().map(change)).join(" ")
    };
    for has_sum in [false, true] {
        let (directory, mut script) = orders(KEY, &changes);
        let directory = directory.path();
        for (sink, columns) in
            [("copied", format!("id INT {KEY}, note STRING, amount INT")), ("totals", "total INT".into())]
        {
            script += &format!(
                "CREATE TABLE {sink} ({columns})
                WITH ('connector' = 'filesystem', 'path' = '{}/{sink}', 'format' = 'debezium-json');",
                directory.display()
            );
        }
        let sum = if has_sum { format!("INSERT INTO totals {SUM} WHERE note = 'open';") } else { String::new() };
        run_script(&format!("SET 'parallelism.default' = '1'; {script} EXECUTE STATEMENT SET BEGIN {copy} {sum} END;"))
            .unwrap();
        assert_eq!(written(directory, "copied", "amount"), "-1 -2 -3 +4 -4 +5 -5");
        if has_sum {
            assert_eq!(written(directory, "totals", "total"), "+4 -4 +5 -5");
        }
    }
    // The result of a query starts empty.
    let (_directory, ddl) = orders(KEY, &changes);
    assert_eq!(table(&format!("{ddl} SELECT * FROM orders")), ["2|done|2"]);
}

#[test]
fn an_incomplete_before_image_fails_a_job_that_does_not_read_by_key() {
    for key in [KEY, ""] {
        for (change, reason) in
            [("d 1,-,- -", "has only its key"), ("u 1,-,- 1,a,2", "has only its key"), ("u - 1,a,2", "has no `before`")]
        {
            let (_directory, ddl) = orders(key, &["c - 1,a,1", change]);
            for query in [SUM, "SELECT * FROM orders"] {
                let error = run_script(&format!("{EXACT} {ddl} {query}")).unwrap_err().to_string();
                assert!(error.contains(reason) && error.contains("REPLICA IDENTITY FULL"), "{change}: {error}");
            }
        }
        let (_directory, ddl) = orders(key, &["c - 1,a,1", "c - 2,b,-", "c - 3,-,-", "d 2,b,- -", "u 3,-,- 3,c,4"]);
        assert_eq!(table(&format!("{EXACT} {ddl} {SUM}")), ["5"]);
        let (_directory, ddl) = orders(key, &["c - 1,a,1", "c - 2,b,5", "d 1,-,- -"]);
        assert_eq!(table(&format!("{EXACT} {ddl} SELECT SUM(id) FROM orders")), ["2"]);
    }
}

#[test]
fn a_deletion_without_its_key_fails_the_job() {
    let (_directory, ddl) = orders(KEY, &["c - 1,a,1", "d -,a,- -"]);
    let error = run_script(&format!("{ddl} {SUM}")).unwrap_err().to_string();
    assert!(error.contains("lacks the table's primary key"), "{error}");
}

/// Writes the total of a monitored directory to a changelog.
fn job(directory: &Path, key: &str, arguments: &[&str]) -> StreamExecutionEnvironment {
    let script = format!(
        "{} CREATE TABLE totals (total INT) WITH ('connector' = 'filesystem', 'path' = '{}/totals', 'format' = 'debezium-json');
        INSERT INTO totals {SUM}",
        declare(directory, key, ", 'source.monitor-interval' = '10 ms'"),
        directory.display()
    );
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
    let arguments = arguments.iter().map(ToString::to_string).chain([format!("--script={script}")]);
    perennial_sql::job::build(&env, &Args::new(arguments.collect())).unwrap();
    env
}

/// Stops a job once it has committed this total.
fn stop_at(job: TestJob, directory: &Path, total: i32) -> Savepoint {
    let has_total = |file: fs::DirEntry| {
        !file.file_name().to_string_lossy().starts_with('.')
            && fs::read_to_string(file.path()).unwrap().contains(&format!(r#""after":{{"total":{total}}}"#))
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    while !fs::read_dir(directory.join("totals")).into_iter().flatten().flatten().any(has_total) {
        assert!(Instant::now() < deadline, "the total {total} is not committed");
        job.checkpoint().unwrap();
    }
    job.stop().unwrap()
}

#[test]
fn the_state_of_planner_2_keeps_its_plan_and_fails_at_an_incomplete_image() {
    for key in [KEY, ""] {
        let directory = tempdir().unwrap();
        let (directory, older) = (directory.path(), ["--planner=2"]);
        add(directory, "1", &["c - 1,a,1", "c - 2,b,5", "c - 3,-,-", "c - 4,d,10"]);
        let savepoint = stop_at(TestJob::start(&job(directory, key, &older)).unwrap(), directory, 16);

        let refused = TestJob::start_from(&savepoint, &job(directory, key, &[])).and_then(TestJob::stop).map(drop);
        let error = error_chain(&refused.unwrap_err());
        assert!(error.contains("`--planner 2`"), "{error}");

        // The savepoint remembers that the row 3 has nothing but its key.
        add(directory, "2", &["d 3,-,- -", "d 2,b,5 -"]);
        let savepoint = stop_at(TestJob::start_from(&savepoint, &job(directory, key, &older)).unwrap(), directory, 11);

        if !key.is_empty() {
            add(directory, "3", &["d 1,-,- -"]);
            let env = job(directory, key, &older);
            let error = error_chain(&TestJob::start_from(&savepoint, &env).and_then(TestJob::wait).unwrap_err());
            assert!(error.contains("has only its key"), "{error}");
        }
    }
}

#[test]
fn a_keyless_changelog_without_older_state_does_not_start() {
    let directory = tempdir().unwrap();
    add(directory.path(), "1", &["c - 1,a,1"]);
    let started = TestJob::start(&job(directory.path(), "", &[])).and_then(TestJob::stop).map(drop);
    let error = error_chain(&started.unwrap_err());
    assert!(error.contains("declare its PRIMARY KEY") && !directory.path().join("totals").exists(), "{error}");
}
