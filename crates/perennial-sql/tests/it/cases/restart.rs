//! Each case of `MATCH_RECOGNIZE` gives Flink's answer even if its job is stopped and restored in the middle of the input.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use perennial::testing::TestJob;
use perennial::{Args, StreamExecutionEnvironment};

use super::{CASES, check_query, tag};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Queries do not see this row, but its watermark ends their input.
const LAST_ROW: &str = "0,,,,2027-01-01 00:00:00\n";

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn matches_equal_those_of_flink_after_a_restart() {
    let cases = fs::read_to_string(format!("{CASES}/patterns.slt")).unwrap();
    let ticks = fs::read_to_string(format!("{CASES}/data/ticks.csv")).unwrap();
    let ticks = Vec::from_iter(ticks.split_inclusive('\n').chain([LAST_ROW]));
    for (case, number) in cases.split("\n\n").zip(0..) {
        let (head, body) = case.split_once('\n').unwrap();
        let (sql, answer) = body.split_once(";\n----\n").unwrap();
        let (before, after) = ticks.split_at(8 + number % 20);
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let results = results_table(answer, directory);
        let [first, second] = if tag(head, "serial").is_some() { [1, 1] } else { [2, 3] };
        let commit = |job: &TestJob, table, lines| {
            let deadline = Instant::now() + TIMEOUT;
            while committed_lines(&directory.join(table)) < lines {
                assert!(Instant::now() < deadline, "{head}: `{table}` has fewer than {lines} rows");
                job.checkpoint().unwrap();
            }
        };

        fs::create_dir(directory.join("ticks")).unwrap();
        fs::write(directory.join("ticks/1.csv"), before.concat()).unwrap();
        let running = TestJob::start(&job(sql, &results, directory, first)).unwrap();
        commit(&running, "seen", before.len());
        let savepoint = running.stop().unwrap();

        fs::write(directory.join("ticks/2.csv"), after.concat()).unwrap();
        let running = TestJob::start_from(&savepoint, &job(sql, &results, directory, second)).unwrap();
        commit(&running, "seen", ticks.len());
        commit(&running, "results", answer.lines().count() - 1);
        running.stop().unwrap();
        check_query(head, &results, &format!("SELECT * FROM results;\n----\n{answer}"));
    }
}

/// Declares a changelog with the columns of an answer.
fn results_table(answer: &str, directory: &Path) -> String {
    let words = Vec::from_iter(answer.lines().next().unwrap().split('"').skip(1).step_by(2));
    let columns = Vec::from_iter(words.chunks(2).map(|column| column.join(" "))).join(", ");
    format!(
        "CREATE TABLE results ({columns}) WITH ('connector' = 'filesystem', 'path' = '{}/results', 'format' = 'debezium-json');",
        directory.display()
    )
}

/// Writes the query to `results`, and the ids of its input to `seen`. The ticks come from a monitored directory.
fn job(sql: &str, results: &str, directory: &Path, parallelism: u32) -> StreamExecutionEnvironment {
    let directory = directory.display();
    let input = if sql.contains("late_ticks") { "late_ticks" } else { "ticks" };
    let monitored = format!("'{directory}/ticks', 'scan.parallelism' = '1', 'source.monitor-interval' = '10 ms'");
    let tables = fs::read_to_string(format!("{CASES}/tables.sql"))
        .unwrap()
        .replace(&format!("TABLE {input} "), "TABLE all_ticks ")
        .replace("'${DATA}/ticks.csv'", &monitored)
        .replace("${DATA}", &format!("{CASES}/data"));
    let (views, query) = sql.split_at(sql.rfind(";\n").map_or(0, |end| end + 1));
    let script = format!(
        "SET 'table.local-time-zone' = 'UTC'; {tables} {results}
        CREATE VIEW {input} AS SELECT * FROM all_ticks WHERE id > 0; {views}
        CREATE TABLE seen (id INT) WITH ('connector' = 'filesystem', 'path' = '{directory}/seen', 'format' = 'debezium-json');
        EXECUTE STATEMENT SET BEGIN INSERT INTO results {query}; INSERT INTO seen SELECT id FROM all_ticks; END"
    );
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(parallelism)
        .enable_checkpointing(Duration::from_secs(3600))
        .set_option("taskmanager.memory.managed.size", "1kb");
    perennial_sql::job::build(&env, &Args::new(vec![format!("--script={script}")])).unwrap();
    env
}

fn committed_lines(directory: &Path) -> usize {
    let files = directory.read_dir().into_iter().flatten().map(Result::unwrap);
    let committed = files.filter(|file| file.file_name().to_string_lossy().starts_with("part-"));
    committed.map(|file| fs::read_to_string(file.path()).unwrap().lines().count()).sum()
}
