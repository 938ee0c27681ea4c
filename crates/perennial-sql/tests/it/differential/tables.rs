//! Random tables: a changelog for Perennial, and its final rows for PostgreSQL.

use std::path::Path;

use fastrand::Rng;
use serde_json::{Value, json};

use super::pattern::{self, Pattern};

/// A changelog with a primary key, one with duplicates, and an insert-only table.
pub(super) const NAMES: [&str; 3] = ["keyed", "unkeyed", "appended"];

/// The option without which no state may count a changelog that has no primary key.
pub(super) const EXACT: &str = ", 'scan.cdc-events-duplicate' = 'false'";

/// The statements that create the tables in each engine.
#[derive(Default)]
pub(super) struct Definitions {
    pub(super) perennial: String,
    pub(super) postgres: String,
}

pub(super) fn write(rng: &mut Rng, dir: &Path) -> Definitions {
    let mut definitions = Definitions::default();
    for name in NAMES {
        let (changes, mut rows) = changelog(rng, name == "keyed");
        pattern::add_times(rng, &mut rows, 1);
        let (format, lines) = if name == "appended" { ("json", &rows) } else { ("debezium-json", &changes) };
        let path = dir.join(format!("{name}.json"));
        std::fs::write(&path, lines.iter().map(|line| line.to_string() + "\n").collect::<String>()).unwrap();
        let key = if name == "keyed" { " PRIMARY KEY NOT ENFORCED" } else { "" };
        let exact = if name == "unkeyed" { EXACT } else { "" };
        definitions.perennial += &format!(
            "CREATE TABLE {name} (id INT{key}, a INT, b INT, s STRING) \
             WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = '{format}'{exact});\n",
            path.display()
        );
        definitions.postgres += &view(name, rows);
    }
    let pattern = Pattern::random(rng);
    definitions.perennial += &pattern.for_perennial(&dir.join("appended.json"), "", 1);
    definitions.postgres += &pattern.for_postgres();
    definitions
}

/// Declares a table with these rows in PostgreSQL.
pub(super) fn view(name: &str, rows: Vec<Value>) -> String {
    let rows = Value::Array(rows);
    format!(
        "CREATE TEMPORARY VIEW {name} AS SELECT * FROM json_to_recordset('{rows}') AS t (id INT, a INT, b INT, s TEXT, ms INT);\n"
    )
}

/// Debezium messages, and the rows that they leave. Few distinct values make for matches, ties and duplicates.
pub(super) fn changelog(rng: &mut Rng, has_key: bool) -> (Vec<Value>, Vec<Value>) {
    let mut slots: Vec<Option<Value>> = vec![None; rng.usize(4..14)];
    let mut changes = Vec::new();
    let count = rng.usize(5..50);
    let ends_empty = rng.u32(..25) == 0;
    for step in 0..count + if ends_empty { slots.len() } else { 0 } {
        let slot = step.checked_sub(count).unwrap_or_else(|| rng.usize(..slots.len()));
        let after = (step < count && rng.u32(..5) > 0).then(|| row(rng, if has_key { slot } else { 0 }));
        let before = std::mem::replace(slots.get_mut(slot).unwrap(), after.clone());
        let op = match (&before, &after) {
            (None, None) => continue,
            (None, Some(_)) => "c",
            (Some(_), Some(_)) => "u",
            (Some(_), None) => "d",
        };
        changes.push(json!({ "before": before, "after": after, "op": op }));
    }
    (changes, slots.into_iter().flatten().collect())
}

fn row(rng: &mut Rng, id: usize) -> Value {
    let mut value = |count| (rng.u32(..7) > 0).then(|| rng.usize(..count));
    json!({ "id": id, "a": value(3), "b": value(5), "s": value(3).and_then(|index| "pqr".chars().nth(index)) })
}
