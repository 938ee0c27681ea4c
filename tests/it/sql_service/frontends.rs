//! The shell and the gateway give the same rows, order and warnings for the same statements.
//!
//! `PERENNIAL_SQL_CASES=$PWD/crates/perennial-sql/tests/cases` compares all recorded cases of that directory instead of a few.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use perennial_sql_planner::script::is_complete;
use perennial_tests::{Cluster, Process, wait_for};
use serde_json::{Map, Value, json};

use super::client::Session;
use super::cluster;
use crate::LIMIT;

/// A case of each file, and those with other statements than `SELECT`.
const CASES: [&str; 10] = [
    "times",
    "nested",
    "statement-set",
    "view-with-names",
    "order-by-position",
    "extremes-of-changes",
    "tumble-with-late-rows",
    "full-with-changes",
    "top-ranks",
    "array-agg-of-changes",
];

const PREAMBLE: &str = "SET 'table.local-time-zone' = 'UTC'; SET 'table.dml-sync' = 'true';";

const ENDLESS: &str = "CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');";
const SINK: &str = "CREATE TABLE sink (n INT) WITH ('connector' = 'blackhole');";

/// Scripts with every kind of statement, and how many of their statements have warnings. Each leaves the catalog as it was.
const SCRIPTS: [(&str, usize); 6] = [
    ("SET 'no.such.option' = '1'; RESET 'no.such.option'; SET 'pipeline.name' = 'a'; SET; RESET; HELP", 2),
    (
        "${ENDLESS} CREATE VIEW pairs AS SELECT a.n FROM numbers a, numbers b; SHOW TABLES; DESCRIBE pairs;
         SHOW CREATE TABLE numbers; DESCRIBE CONNECTOR datagen; EXPLAIN SELECT * FROM pairs; DROP VIEW pairs; SELECT m FROM numbers",
        1,
    ),
    // The cluster's REST API is no Iceberg catalog.
    (
        "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = 'http://${REST}/lake');
         CREATE TABLE lake.db.t (n INT)",
        1,
    ),
    (
        "${SINK} SET 'execution.checkpointing.interval' = '0'; INSERT INTO sink VALUES (1);
         CREATE TABLE copied WITH ('connector' = 'filesystem', 'path' = '${OUT}', 'format' = 'csv') AS SELECT 1 AS n;
         SELECT * FROM copied",
        2,
    ),
    (
        "USE CATALOG cluster; ${ENDLESS}
         CREATE MATERIALIZED TABLE pairs WITH ('connector' = 'blackhole') AS SELECT a.n FROM numbers a, numbers b;
         ALTER MATERIALIZED TABLE pairs SUSPEND; SHOW MATERIALIZED TABLES; DROP MATERIALIZED TABLE pairs; DROP TABLE numbers",
        1,
    ),
    (
        "USE CATALOG cluster;
         CREATE MATERIALIZED TABLE once WITH ('connector' = 'filesystem', 'path' = '${OUT}', 'format' = 'csv') AS SELECT 1 AS n;
         ALTER MATERIALIZED TABLE once REBUILD; DROP MATERIALIZED TABLE once",
        3,
    ),
];

/// The shell gets this statement after each other one, so that its output can be split.
const SEPARATOR: (&str, &str) = ("SHOW CURRENT DATABASE", "current database name");

/// Columns that depend on when the statement runs.
const CLOCKS: [&str; 2] = ["start time", "freshness"];

#[derive(Clone, Copy, PartialEq)]
enum Changes {
    Inserts,
    Updates,
}

/// What the user learns from one statement.
#[derive(Debug, Default, PartialEq)]
struct Answer {
    /// In the shell's form: an object with `op` and the columns.
    rows: Vec<Map<String, Value>>,
    /// The reports of rollouts, the warnings and the first line of an error, in their order.
    messages: Vec<String>,
    has_job: bool,
}

fn is_message(line: &str) -> bool {
    ["revision ", "warning: ", "error: "].iter().any(|prefix| line.starts_with(prefix))
}

/// The gateway writes timestamps in ISO 8601, as Flink's does.
fn plain(value: Value) -> Value {
    match value {
        Value::String(text) if text.get(7..8) == Some("-") && text.get(10..11) == Some("T") => {
            text.replacen('T', " ", 1).trim_end_matches('Z').into()
        }
        Value::Array(values) => values.into_iter().map(plain).collect(),
        Value::Object(fields) => fields.into_iter().map(|(name, value)| (name, plain(value))).collect(),
        other => other,
    }
}

impl Answer {
    fn add_messages<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) {
        // The generation of a rebuilt table is a time.
        let masked = |line: &str| {
            String::from_iter(line.split("_generation-").map(|part| part.trim_start_matches(char::is_numeric)))
        };
        self.messages.extend(lines.into_iter().filter(|line| is_message(line)).map(masked));
    }

    fn add_row(&mut self, row: impl IntoIterator<Item = (String, Value)>) {
        let row = row.into_iter().filter(|(name, _)| !CLOCKS.contains(&name.as_str()));
        self.rows.push(row.map(|(name, value)| (name, plain(value))).collect());
    }

    /// Takes a row of the gateway, whose results other than those of `SELECT` include the messages.
    fn add_page_row(&mut self, page: &Value, row: &Value) -> Option<()> {
        let names = page.pointer("/results/columns")?.as_array()?.iter().filter_map(|it| it.get("name")?.as_str());
        let mut fields = Map::from_iter(names.map(str::to_owned).zip(row.get("fields")?.as_array()?.clone()));
        if page.get("isQueryResult")? == false {
            self.has_job = page.get("jobID").is_some();
            if self.has_job {
                self.add_messages(fields.get("warnings")?.as_str()?.lines());
                return Some(());
            }
            if let Some(Value::String(text)) = fields.get_mut("result") {
                self.add_messages(text.lines());
                let rest = Vec::from_iter(text.split('\n').filter(|line| !is_message(line)));
                *text = Some(rest.join("\n")).filter(|rest| !rest.is_empty())?;
            }
        }
        let kinds = [("INSERT", "+I"), ("UPDATE_BEFORE", "-U"), ("UPDATE_AFTER", "+U"), ("DELETE", "-D")];
        let (_, op) = kinds.into_iter().find(|(kind, _)| row.get("kind") == Some(&json!(kind)))?;
        self.add_row([("op".to_owned(), json!(op))].into_iter().chain(fields));
        Some(())
    }

    /// Replaces the changes with the rows that they leave, sorted.
    fn materialize(&mut self) -> Result<()> {
        let mut rows = Vec::new();
        for mut row in self.rows.drain(..) {
            if row.remove("op").is_some_and(|op| op == "+I" || op == "+U") {
                rows.push(row);
            } else {
                rows.remove(rows.iter().position(|other| *other == row).context("a change retracts nothing")?);
            }
        }
        rows.sort_by_cached_key(|row| json!(row).to_string());
        self.rows = rows;
        Ok(())
    }
}

/// The answers up to the first error.
fn through_shell(cluster: &Cluster, statements: &[String]) -> Result<Vec<Answer>> {
    let directory = tempfile::tempdir_in(cluster.dir())?;
    let script = directory.path().join("script.sql");
    fs::write(&script, String::from_iter(statements.iter().map(|it| format!("{it} {};\n", SEPARATOR.0))))?;
    let mut command = cluster.cli(&["sql", "-o", "json"]);
    command.arg(&script);
    let mut shell = Process::start("sql", command, &directory.path().join("output"))?;
    let (status, mut answers, mut answer) = (shell.wait(4 * LIMIT)?, Vec::new(), Answer::default());
    for line in shell.log().lines() {
        match serde_json::from_str::<Map<String, Value>>(line) {
            Ok(row) if row.contains_key(SEPARATOR.1) => answers.push(std::mem::take(&mut answer)),
            Ok(row) if row.contains_key("op") => answer.add_row(row),
            Ok(row) => answer.has_job = row.contains_key("job"),
            Err(_) => answer.add_messages([line]),
        }
    }
    answers.extend((!status.success()).then_some(answer));
    Ok(answers)
}

/// The answer, and the id of its job.
fn through_gateway(session: &Session, statement: &str) -> Result<(Answer, Option<String>)> {
    let (mut answer, mut job, mut next) = (Answer::default(), None, session.start(statement)?.next);
    let deadline = std::time::Instant::now() + 4 * LIMIT;
    while let Some(uri) = next {
        ensure!(std::time::Instant::now() < deadline, "{statement} has not ended");
        let page = match session.get(&uri) {
            Ok(page) => page,
            Err(refusal) => {
                let body: Value = serde_json::from_str(refusal.to_string().strip_prefix("400 ").context(refusal)?)?;
                let reason = body.pointer("/errors/0").and_then(Value::as_str).and_then(|it| it.lines().next());
                answer.messages.push(format!("error: {}", reason.context("no reason")?));
                break;
            }
        };
        if page.get("resultKind").is_some_and(|kind| kind == "SUCCESS_WITH_CONTENT") {
            let rows = page.pointer("/results/data").and_then(Value::as_array).context("no rows")?;
            rows.iter().for_each(|row| _ = answer.add_page_row(&page, row));
        }
        let text = |field| page.get(field).and_then(Value::as_str).map(str::to_owned);
        (next, job) = (text("nextResultUri"), text("jobID"));
    }
    Ok((answer, job))
}

/// Whether rows take a single path through the job. Where paths merge, the order of the changes differs from run to run.
fn is_linear(cluster: &Cluster, job: &str) -> Result<bool> {
    let plan = cluster.rest(&format!("/jobs/{job}/plan"))?;
    let nodes = plan.pointer("/plan/nodes").and_then(Value::as_array).context("no plan")?;
    Ok(nodes.iter().all(|node| node.pointer("/inputs/1").is_none()))
}

/// Each with its semicolon.
fn statements(script: &str) -> Vec<String> {
    let (mut statements, mut open) = (Vec::new(), String::new());
    for part in format!("{};", script.trim_end().trim_end_matches(';')).split_inclusive(';') {
        open += part;
        if is_complete(&open) {
            statements.push(std::mem::take(&mut open));
        }
    }
    statements
}

/// Runs a script in a new session of each, and returns the answers, which are equal.
///
/// The intermediate rows of an updating query depend on where batches end, so only its final rows are compared.
fn compare(cluster: &Cluster, script: &str, changes: Changes) -> Result<Vec<Answer>> {
    let directory = tempfile::tempdir_in(cluster.dir())?;
    let out = directory.path().join("out");
    let script = format!("{PREAMBLE} {script}").replace("${ENDLESS}", ENDLESS).replace("${SINK}", SINK);
    let script = script.replace("${OUT}", &out.join("table").display().to_string());
    let script = script.replace("${REST}", &cluster.endpoints());
    let statements = statements(&script);

    fs::create_dir(&out)?;
    let mut answers = through_shell(cluster, &statements)?;
    fs::remove_dir_all(&out)?;
    ensure!(answers.len() == statements.len(), "the shell has ended early: {:?}", answers.last());

    fs::create_dir(&out)?;
    let session = Session::open(cluster, "")?;
    for (statement, of_shell) in statements.iter().zip(&mut answers) {
        let (mut of_gateway, job) = through_gateway(&session, statement)?;
        if let Some(job) = job
            && (changes == Changes::Updates || !is_linear(cluster, &job)?)
        {
            of_shell.materialize()?;
            of_gateway.materialize()?;
        }
        ensure!(*of_shell == of_gateway, "{statement}\n  shell: {of_shell:?}\ngateway: {of_gateway:?}");
    }
    session.call("DELETE", &session.path, &Value::Null)?;
    Ok(answers)
}

fn count_warned(answers: &[Answer]) -> usize {
    answers.iter().filter(|answer| answer.messages.iter().any(|line| line.starts_with("warning: "))).count()
}

/// The name, script and changes of each case. `cases.rs` of `perennial-sql` describes the files.
fn recorded_cases(directory: &Path) -> Result<Vec<(String, String, Changes)>> {
    let tables = fs::read_to_string(directory.join("tables.sql"))?;
    let mut cases = Vec::new();
    for file in fs::read_dir(directory)?.flatten().filter(|file| file.path().extension() == Some("slt".as_ref())) {
        for case in fs::read_to_string(file.path())?.split("\n\n") {
            let (head, body) = case.split_once('\n').context("an empty case")?;
            let tag = |prefix| head.split(' ').find_map(|word| word.strip_prefix(prefix));
            let sql = match tag("from=") {
                Some(table) => {
                    let list = Vec::from_iter(body.lines().filter_map(|line| Some(line.split_once("  ==>  ")?.0)));
                    format!("SELECT id,\n{}\nFROM {table}", list.join(",\n"))
                }
                None => body.split_once("\n----").context("a case without an answer")?.0.to_owned(),
            };
            let is_used = |table: &&str| {
                let name = table.split_once("CREATE TABLE ").and_then(|(_, rest)| rest.split(' ').next());
                name.is_some_and(|name| sql.contains(name))
            };
            let used = String::from_iter(tables.split_inclusive(";\n").filter(is_used));
            let script = format!("SET 'table.local-time-zone' = '{}';\n{used}{sql}", tag("zone=").unwrap_or("UTC"));
            let name = head.split(' ').nth(1).context("a case without a name")?.to_owned();
            let changes = if body.contains("\n----\nupdates ") { Changes::Updates } else { Changes::Inserts };
            cases.push((name, script.replace("${DATA}", &directory.join("data").display().to_string()), changes));
        }
    }
    Ok(cases)
}

#[test]
#[ignore = "slow: real processes"]
fn recorded_cases_have_the_same_answers() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 2).start()?;
    let cases = match std::env::var_os("PERENNIAL_SQL_CASES") {
        Some(directory) => recorded_cases(&PathBuf::from(directory))?,
        None => {
            let mut cases =
                recorded_cases(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../perennial-sql/tests/cases"))?;
            cases.retain(|(name, ..)| CASES.contains(&name.as_str()));
            ensure!(cases.len() == CASES.len(), "a case was renamed");
            cases
        }
    };
    let mut differences = Vec::new();
    for (name, script, changes) in &cases {
        differences.extend(compare(&cluster, script, *changes).err().map(|error| format!("{name}: {error:#}")));
    }
    ensure!(
        differences.is_empty(),
        "{} of {} cases differ:\n{}",
        differences.len(),
        cases.len(),
        differences.join("\n")
    );
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn each_kind_of_statement_has_the_same_answer() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 4).start()?;
    for (script, warned) in SCRIPTS {
        let answers = compare(&cluster, script, Changes::Inserts)?;
        ensure!(count_warned(&answers) == warned, "{script}: {answers:?}");
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn running_jobs_are_named_listed_and_stopped_alike() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 4).start()?;
    let session = Session::open(&cluster, "")?;
    let wait_state = |job: &str, state: &str| {
        wait_for("the job's state", LIMIT, || {
            let details = cluster.rest(&format!("/jobs/{job}"))?;
            (details.get("state") == Some(&json!(state))).then_some(()).context(details)
        })
    };
    let insert = || {
        let (answer, job) = through_gateway(&session, "INSERT INTO sink SELECT * FROM numbers")?;
        let job = job.context("no job")?;
        wait_state(&job, "RUNNING").map(|()| (job, answer))
    };
    session.run(&format!("{ENDLESS} {}", SINK.trim_end_matches(';')))?;
    // A second job that stores nothing is harmless.
    let ((first, alone), (second, duplicate)) = (insert()?, insert()?);
    ensure!(alone.messages.is_empty() && duplicate.messages.is_empty(), "{alone:?} {duplicate:?}");
    let (of_gateway, _) = through_gateway(&session, &format!("STOP JOB '{second}'"))?;
    wait_state(&second, "CANCELED")?;

    let answers = compare(&cluster, "${SINK} INSERT INTO sink VALUES (1)", Changes::Inserts)?;
    ensure!(answers.last() == Some(&duplicate), "{answers:?}");
    ensure!(compare(&cluster, "SHOW JOBS", Changes::Inserts)?.last().is_some_and(|answer| answer.rows.len() == 4));
    ensure!(through_shell(&cluster, &[format!("STOP JOB '{first}';")])? == [of_gateway]);
    wait_state(&first, "CANCELED")?;

    // The shell prints the savepoint as `perennial stop` does, so the results have different forms.
    let stop = |job: &str| format!("STOP JOB '{job}' WITH SAVEPOINT;");
    let ((first, _), (second, _)) = (insert()?, insert()?);
    let (of_shell, (of_gateway, _)) =
        (through_shell(&cluster, &[stop(&first)])?, through_gateway(&session, &stop(&second))?);
    ensure!(of_shell.iter().chain([&of_gateway]).all(|it| it.messages.is_empty()), "{of_shell:?} {of_gateway:?}");
    ensure!(of_gateway.rows.iter().any(|row| row.contains_key("savepoint path")), "{of_gateway:?}");
    wait_state(&first, "FINISHED").and(wait_state(&second, "FINISHED"))
}
