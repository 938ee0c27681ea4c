//! The uid and the state signature of each stateful operator in the test queries. Savepoints store both, and restore only while they match.
//!
//! `tests/signatures.txt` has a line for each state: query, uid, name of the state, then its signature and accumulators, or its definition.
//! `UPDATE_SIGNATURES=1` rewrites the file.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use perennial::JobRegistry;
use perennial_sql_planner::{Action, Session};
use perennial_types::layout::{StateLayout, TypeLayout};
use perennial_types::{JobGraph, PlanRequest};

use crate::batch_mode;
use crate::queries::{CASES, VIEWS};

/// The signature and the accumulators are the field names of structs with this name.
const DYNAMIC_RECORD: &str = "DynamicRecord";

/// One for each rule of the planner's second version.
const OPTIMIZED: [&str; 5] = [
    "SELECT a.v FROM t a, t b WHERE (a.k = b.k AND a.v = 1 AND b.v = 2) OR (a.k = b.k AND a.v = 2 AND b.v = 3)",
    "SELECT b.v FROM t a JOIN t b ON a.k = b.k WHERE a.k > 5",
    "SELECT a.v FROM t a, t b, t c WHERE a.k = c.k AND b.k = c.v",
    "WITH s AS (SELECT k, SUM(v) AS n FROM t GROUP BY k) SELECT a.n - b.n FROM s a JOIN s b ON a.k = b.k + 1",
    "SELECT k FROM t WHERE v > (SELECT AVG(v) FROM t)",
];

fn tests_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(tests_path(name)).unwrap()
}

/// Makes a job of a query: only an `INSERT` has savepoints.
fn insert_script(definitions: &str, query: &str) -> String {
    let mut session = Session::new();
    let mut columns = Vec::new();
    for statement in session.load("query.sql", &format!("{definitions}\n{query};")).unwrap() {
        if let Action::Query(job) = perennial_sql::execute(&mut session, &statement).unwrap() {
            let fields = job.result_columns().unwrap().iter().enumerate();
            columns = fields.map(|(index, field)| format!("c{index} {}", field.ty)).collect();
        }
    }
    let columns = columns.join(", ");
    format!("{definitions}\nCREATE TABLE sink ({columns}) WITH ('connector' = 'blackhole');\nINSERT INTO sink {query};")
}

/// The name and the script of each job.
fn jobs() -> Vec<(String, String)> {
    let mut jobs = vec![
        ("state-v1".to_owned(), read("state-v1/job.sql")),
        ("float-sums".to_owned(), read("float-sums/job.sql")),
        ("released".to_owned(), read("../../../tests/released/job.sql")),
    ];
    for (query, number) in OPTIMIZED.into_iter().zip(1..) {
        let table = "CREATE TABLE t (k INT, v INT) WITH ('connector' = 'datagen');";
        jobs.push((format!("optimized/{number}"), insert_script(table, query)));
    }
    let tables = read("cases/tables.sql");
    for file in ["rows", "aggregates", "windows", "joins", "ranks", "collections", "lateral", "patterns"] {
        for case in read(&format!("cases/{file}.slt")).split("\n\n") {
            let (head, body) = case.split_once('\n').unwrap();
            let Some(head) = head.strip_prefix("query ") else { continue };
            let name = head.split(' ').next().unwrap();
            let zone = head.split(' ').find_map(|tag| tag.strip_prefix("zone=")).unwrap_or("UTC");
            let (sql, _) = body.split_once(";\n----\n").unwrap();
            let mut statements: Vec<&str> = sql.split(";\n").collect();
            let query = statements.pop().unwrap();
            // The other statements fill tables, and planning reads no rows.
            statements.retain(|statement| statement.starts_with("CREATE"));
            statements.push("");
            let definitions = format!("SET 'table.local-time-zone' = '{zone}';\n{tables}{}", statements.join(";\n"));
            jobs.push((format!("{file}/{name}"), insert_script(&definitions, query)));
        }
    }
    for (case, number) in CASES.trim().lines().zip(1..) {
        let (query, _) = case.split_once(" ==> ").unwrap();
        jobs.push((format!("rewritten/{number}"), insert_script(VIEWS, query)));
    }
    for (case, number) in batch_mode::CASES.trim().lines().zip(1..) {
        let (query, _) = case.split_once(" ==>").unwrap();
        let definitions = [batch_mode::BATCH, batch_mode::TABLES].concat();
        jobs.push((format!("batch/{number}"), insert_script(&definitions, query)));
    }
    jobs
}

/// Plans a job as the client does before it submits one.
pub(crate) fn plan(name: &str, script: &str, planner: Option<&str>) -> JobGraph {
    let directory = tempfile::tempdir().unwrap();
    let (request, output) = (directory.path().join("request"), directory.path().join("plan"));
    let args =
        Vec::from_iter([format!("--script={}", script.replace("${", "/{"))].into_iter().chain(planner.map(Into::into)));
    fs::write(&request, serde_json::to_vec(&PlanRequest { args, ..PlanRequest::default() }).unwrap()).unwrap();
    let arguments = ["plan".into(), "--request".into(), request.into(), "--output".into(), output.clone().into()];
    let exit = JobRegistry::new().job("sql", perennial_sql::job::build).run_with(&arguments);
    assert_eq!(exit, ExitCode::SUCCESS, "{name} cannot be planned");
    serde_json::from_slice(&fs::read(output).unwrap()).unwrap()
}

fn signature(state: &StateLayout) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for layout in state.key.iter().chain([&state.value]).flat_map(|layout| &layout.types) {
        if let TypeLayout::Struct { name, fields } = layout
            && name == DYNAMIC_RECORD
        {
            names.extend(fields.iter().map(|field| field.name.as_str()));
        }
    }
    names
}

/// The version alone makes no other plan, and neither does the time at which a batch query is planned.
fn without_planner_version(mut graph: JobGraph) -> JobGraph {
    graph.config.remove(perennial_types::config::options::PIPELINE_SQL_QUERY_TIME.key);
    for operator in graph.vertices.iter_mut().flat_map(|vertex| &mut vertex.operators) {
        let Some(mut definition) = operator.definition() else { continue };
        (definition.planner_version, definition.differs_from_planner_2, definition.refusal) = (None, false, None);
        definition.query_time_ms = None;
        let new = definition.to_state();
        operator.states.iter_mut().filter(|state| state.name == new.name).for_each(|state| state.clone_from(&new));
    }
    graph
}

fn current_lines() -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    let all_plans = |(name, script): (String, String)| {
        let [first, second, third] = [Some("--planner=1"), Some("--planner=2"), None]
            .map(|planner| without_planner_version(plan(&name, &script, planner)));
        let third = (third != second).then(|| (format!("{name}, planner 3"), third));
        let second = (second != first).then(|| (format!("{name}, planner 2"), second));
        [(name, first)].into_iter().chain(second).chain(third)
    };
    for (name, graph) in jobs().into_iter().flat_map(all_plans) {
        for operator in graph.vertices.iter().flat_map(|vertex| &vertex.operators) {
            for state in &operator.states {
                let mut parts = vec![name.as_str(), &operator.uid, &state.name];
                parts.extend(signature(state));
                let definition = operator.definition().filter(|definition| definition.to_state().name == state.name);
                let compared = definition.map(|definition| format!("{} {:?}", definition.scope, definition.parts));
                parts.extend(compared.as_deref());
                lines.insert(parts.join(" | "));
            }
        }
    }
    lines
}

#[test]
fn uids_and_state_signatures_are_unchanged() {
    let current = current_lines();
    if std::env::var_os("UPDATE_SIGNATURES").is_some() {
        fs::write(tests_path("signatures.txt"), Vec::from_iter(current.clone()).join("\n") + "\n").unwrap();
    }
    let recorded: BTreeSet<String> = read("signatures.txt").lines().map(str::to_owned).collect();
    let lost = Vec::from_iter(recorded.difference(&current).map(String::as_str)).join("\n");
    let added = Vec::from_iter(current.difference(&recorded).map(String::as_str)).join("\n");
    assert!(
        lost.is_empty(),
        "Uids or state signatures have changed, so users' savepoints of such queries would stop restoring. Keep the old ones; \
         run with UPDATE_SIGNATURES=1 only if you have edited the test queries themselves.\n\nRecorded:\n{lost}\n\nNow:\n{added}"
    );
    assert!(
        added.is_empty(),
        "These states are new. If their queries are new too, run with UPDATE_SIGNATURES=1:\n{added}"
    );
}
