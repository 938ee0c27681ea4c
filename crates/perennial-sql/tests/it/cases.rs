//! The cases in `tests/cases`, whose answers were recorded from Flink 2.3.0.
//!
//! An empty line ends a case. Its first line has its kind, name and tags:
//!
//! - `expressions NAME from=TABLE`: each line has an expression, Flink's type and the values in the order of `id`.
//!   With `overflow=`, each line is an error here. With `overflow=wrap`, the session option gives Flink's values.
//! - `query NAME`: a script, `----`, whether it only `inserts` with its columns, then the final rows. It runs at parallelism 1. Unless
//!   it is `serial`, it also runs at 3 with a tiny state budget, and at 2 in batch mode unless its answer holds only
//!   for `streaming`. The answer of a `batch` query is from Flink's batch mode. That of a `standard` query is the SQL standard's,
//!   where Flink gives a wrong one.

#![expect(clippy::indexing_slicing, reason = "a result with too few columns fails the test")]

mod restart;

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine};
use perennial_sql::{QueryResult, run_script};
use perennial_sql_expr::{DataType, RowKind, Value, Zone, text};
use serde_json::Value as Json;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases");

fn tag<'a>(head: &'a str, prefix: &str) -> Option<&'a str> {
    head.split(' ').find_map(|word| word.strip_prefix(prefix))
}

fn run(head: &str, settings: &str, sql: &str) -> QueryResult {
    try_run(head, settings, sql).unwrap_or_else(|error| panic!("{head}: {error}"))
}

fn try_run(head: &str, settings: &str, sql: &str) -> Result<QueryResult, perennial_sql::Error> {
    let out = tempfile::tempdir().unwrap();
    let zone = tag(head, "zone=").unwrap_or("UTC");
    let tables = fs::read_to_string(format!("{CASES}/tables.sql")).unwrap();
    let script = format!("SET 'table.local-time-zone' = '{zone}';\n{settings}\n{tables}{sql}")
        .replace("${DATA}", &format!("{CASES}/data"))
        .replace("${OUT}", out.path().to_str().unwrap());
    Ok(run_script(&script)?.pop().unwrap())
}

/// The rows that remain after all changes, sorted.
fn final_rows<'a>(head: &str, result: &'a QueryResult) -> Vec<&'a Vec<Value>> {
    let mut rows: Vec<&Vec<Value>> = Vec::new();
    for row in &result.rows {
        if row.kind.is_retraction() {
            let at = rows.iter().position(|other| **other == row.values);
            rows.remove(at.unwrap_or_else(|| panic!("{head}: {row:?} retracts nothing")));
        } else {
            rows.push(&row.values);
        }
    }
    rows.sort();
    rows
}

fn matches(value: &Value, ty: &DataType, zone: &Zone, recorded: &Json) -> bool {
    let entries = |entries: &[(Value, Value)], key_ty, value_ty| {
        recorded.as_object().is_some_and(|recorded| recorded.len() == entries.len())
            && entries.iter().all(|(key, value)| {
                recorded.get(text::format(key, key_ty, zone)).is_some_and(|it| matches(value, value_ty, zone, it))
            })
    };
    let shown = || text::format(value, ty, zone);
    match (value, ty, recorded) {
        (Value::Null, _, _) => recorded.is_null(),
        (Value::Bool(flag), _, _) => recorded == flag,
        (Value::Int(number), _, Json::Number(_)) => recorded == number,
        (Value::Decimal(_), _, _) => shown().parse().ok() == recorded.as_f64(),
        (Value::Float(_), _, Json::Number(number)) => {
            let number = number.as_f64().unwrap();
            (shown().parse::<f64>().unwrap() - number).abs() <= 1e-12 * number.abs()
        }
        (Value::Bytes(bytes), _, _) => *recorded == BASE64_STANDARD.encode(bytes),
        (Value::List(values), DataType::Array(element), Json::Array(recorded)) => {
            values.len() == recorded.len() && values.iter().zip(recorded).all(|(a, b)| matches(a, element, zone, b))
        }
        (Value::List(values), DataType::Row(fields), Json::Object(recorded)) => {
            values.len() == recorded.len()
                && values
                    .iter()
                    .zip(fields)
                    .all(|(value, field)| matches(value, &field.ty, zone, &recorded[&field.name]))
        }
        (Value::Map(map), DataType::Map(key, value), _) => entries(map, key, value),
        (Value::Map(map), DataType::Multiset(element), _) => entries(map, element, &DataType::Int),
        (Value::Timestamp(_), _, _) if shown().contains('.') => {
            recorded == shown().trim_end_matches('0').trim_end_matches('.')
        }
        _ => *recorded == shown(),
    }
}

fn check_expressions(head: &str, body: &str) {
    let lines: Vec<(&str, &str)> = body.lines().map(|line| line.split_once("  ==>  ").unwrap()).collect();
    let list: Vec<&str> = lines.iter().map(|(expression, _)| *expression).collect();
    let select = |list: &str| format!("SELECT id,\n{list}\nFROM {};", tag(head, "from=").unwrap());
    let overflow = tag(head, "overflow=");
    let settings = overflow.map(|_| "SET 'table.exec.integer-overflow' = 'wrap';").unwrap_or_default();
    for expression in list.iter().filter(|_| overflow.is_some()) {
        let error =
            try_run(head, if overflow == Some("wrap") { "" } else { settings }, &select(expression)).unwrap_err();
        assert!(error.to_string().contains("overflow: "), "{expression}: {error}");
    }
    if overflow == Some("error") {
        return;
    }
    let result = run(head, settings, &select(&list.join(",\n")));
    let rows = final_rows(head, &result);
    for ((expression, answer), column) in lines.into_iter().zip(1..) {
        let recorded = serde_json::from_str(&answer[answer.find(" [").unwrap()..]).unwrap();
        let values = Value::List(rows.iter().map(|row| row[column].clone()).collect());
        let ty = DataType::Array(Box::new(result.columns[column].ty.clone()));
        assert!(matches(&values, &ty, &result.zone, &recorded), "{expression}: {values:?} instead of {recorded}");
    }
}

fn check_query(head: &str, settings: &str, body: &str) {
    let (sql, answer) = body.split_once("\n----\n").unwrap();
    let mut answer = answer.lines();
    let (changes, columns) = answer.next().unwrap().split_once(' ').unwrap();
    let result = run(head, settings, sql);
    let names: Vec<&str> = result.columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!(names, Vec::from_iter(columns.split('"').skip(1).step_by(4)), "{head}");
    assert!(changes != "inserts" || result.rows.iter().all(|row| row.kind == RowKind::Insert), "{head}: it updates");
    let mut rows = final_rows(head, &result);
    for line in answer {
        let recorded: Vec<Json> = serde_json::from_str(line).unwrap();
        let at = rows.iter().position(|row| {
            (0..recorded.len()).all(|at| matches(&row[at], &result.columns[at].ty, &result.zone, &recorded[at]))
        });
        let at = at.unwrap_or_else(|| panic!("{head} with {settings} {line} is not in {rows:?}"));
        rows.remove(at);
    }
    assert!(rows.is_empty(), "{head} with {settings} {rows:?} are unexpected");
}

#[test]
fn results_equal_those_of_flink() {
    for file in "expressions alter rows aggregates windows joins ranks collections lateral patterns".split(' ') {
        for case in fs::read_to_string(format!("{CASES}/{file}.slt")).unwrap().split("\n\n") {
            let (head, body) = case.split_once('\n').unwrap();
            if head.starts_with("expressions") {
                check_expressions(head, body);
                continue;
            }
            check_query(head, "SET 'parallelism.default' = '1';", body);
            if tag(head, "serial").is_none() {
                if tag(head, "streaming").is_none() {
                    check_query(head, "SET 'parallelism.default' = '2'; SET 'execution.runtime-mode' = 'batch';", body);
                }
                check_query(
                    head,
                    "SET 'parallelism.default' = '3'; SET 'taskmanager.memory.managed.size' = '1kb';",
                    body,
                );
            }
        }
    }
}
