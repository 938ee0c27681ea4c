//! Turns changes into statements. No I/O.

use std::collections::BTreeMap;

use super::Change;
use super::column::{Column, Kind, Value, literal};
use super::error::Failure;
use super::table::{TableName, list, quote};
use crate::upsert_key::COLLISION;

/// The server tests each row against each key of a statement. With very many, it also gives up the index and locks the whole table.
const DELETED_KEYS_MAX: usize = 200;

const ON_DUPLICATE: &str = " ON DUPLICATE KEY UPDATE ";

/// The order in which the changes of a batch are written, which the table's constraints decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Only the last change of each key: deletions, and then upserts in key order, which avoids deadlocks.
    Key,
    /// Deletions, which free unique values, and then all upserts as they arrived: a row may take a value that another has just given up.
    Upserts,
    /// All changes as they arrived: a row must be written after the row that it refers to, and deleted before it.
    Arrival,
}

/// Rows as tuples of literals, and keys as conditions.
pub(super) struct Batch {
    pub(super) columns: Vec<Column>,
    key: Vec<usize>,
    pub(super) order: Order,
    insert: String,
    on_duplicate: String,
    delete: String,
    appended: Vec<String>,
    keyed: BTreeMap<String, KeyChanges>,
    /// Takes the place of `keyed` with [`Order::Arrival`].
    steps: Vec<Step>,
    pub(super) records: usize,
    pub(super) bytes: usize,
}

enum Step {
    Upserts(Vec<String>),
    /// Of one key, because the server chooses the order of the rows that a statement deletes.
    Deletion(String),
}

#[derive(Default)]
struct KeyChanges {
    is_deleted: bool,
    /// After the deletion, each with its position in the batch.
    rows: Vec<(usize, String)>,
}

impl Batch {
    pub(super) fn new(table: &TableName, columns: Vec<Column>, key: Vec<usize>) -> Self {
        let names = Vec::from_iter(columns.iter().map(|column| quote(&column.name)));
        // Unlike `REPLACE`, this keeps undeclared columns and the rows that refer to this row.
        let assignments = list(names.iter().map(|name| format!("{name} = VALUES({name})")));
        Self {
            columns,
            key,
            insert: format!("INSERT INTO {table} ({}) VALUES ", list(names)),
            on_duplicate: format!("{ON_DUPLICATE}{assignments}"),
            delete: format!("DELETE FROM {table} WHERE "),
            appended: Vec::new(),
            keyed: BTreeMap::new(),
            steps: Vec::new(),
            order: Order::Key,
            records: 0,
            bytes: 0,
        }
    }

    /// An empty batch that appends the same columns to another table.
    pub(super) fn appending_to(&self, table: &TableName) -> Self {
        Self::new(table, self.columns.clone(), Vec::new())
    }

    /// With their indexes.
    pub(super) fn key_columns(&self) -> impl Iterator<Item = (usize, &Column)> {
        self.key.iter().filter_map(|index| Some((*index, self.columns.get(*index)?)))
    }

    /// Makes an upsert fail if it meets a row that does not have exactly its key. The guard is the first assignment, so it sees the old
    /// row. In strict mode, its cast fails with a text that names both keys.
    pub(super) fn guard_upserts(&mut self, table: &TableName) {
        let Some(first) = self.key_columns().next().map(|(_, column)| quote(&column.name)) else { return };
        let (mut same, mut existing, mut new) = (Vec::new(), Vec::new(), Vec::new());
        for (_, column) in self.key_columns() {
            let old = quote(&column.name);
            let value = format!("VALUES({old})");
            same.push(if column.collation.is_empty() {
                format!("{old} <=> {value}")
            } else {
                format!("CAST({old} AS BINARY) <=> CAST({value} AS BINARY)")
            });
            let shown = |value: &str| match column.kind {
                Kind::Binary => format!("HEX({value})"),
                _ => format!("CONVERT({value} USING utf8mb4) COLLATE utf8mb4_bin"),
            };
            existing.push(shown(&old));
            new.push(shown(&value));
        }
        let (same, existing, new) = (same.join(" AND "), list(existing), list(new));
        let start = literal(&format!("{COLLISION}{table} has the key ("));
        let error = format!(
            "CONCAT({start}, CONCAT_WS(', ', {existing}), '), and an upsert has (', CONCAT_WS(', ', {new}), ')')"
        );
        let guard = format!("{first} = IF(CAST(IF({same}, '0', {error}) AS SIGNED), {first}, {first}), ");
        self.on_duplicate.insert_str(ON_DUPLICATE.len(), &guard);
    }

    pub(super) fn push(&mut self, change: &Change) {
        let row = (!change.is_delete).then(|| self.join(change, 0..self.columns.len(), ",", Column::write_literal));
        self.records += 1;
        self.bytes += row.as_ref().map_or(0, String::len);
        if self.key.is_empty() {
            self.appended.extend(row);
        } else {
            let key = self.join(change, self.key.iter().copied(), " AND ", Column::write_match);
            self.bytes += key.len();
            if self.order == Order::Arrival {
                return match (row, self.steps.last_mut()) {
                    (Some(row), Some(Step::Upserts(rows))) => rows.push(row),
                    (Some(row), _) => self.steps.push(Step::Upserts(vec![row])),
                    (None, _) => self.steps.push(Step::Deletion(key)),
                };
            }
            let changes = self.keyed.entry(key).or_default();
            if change.is_delete || self.order == Order::Key {
                *changes = KeyChanges { is_deleted: change.is_delete, rows: Vec::new() };
            }
            changes.rows.extend(row.map(|row| (self.records, row)));
        }
    }

    fn join(
        &self,
        change: &Change,
        indexes: impl Iterator<Item = usize>,
        separator: &str,
        write: fn(&Column, &Value, &mut String),
    ) -> String {
        let mut tuple = String::new();
        for (column, value) in indexes.filter_map(|index| self.columns.get(index).zip(change.values.get(index))) {
            tuple.push_str(if tuple.is_empty() { "(" } else { separator });
            write(column, value, &mut tuple);
        }
        tuple + ")"
    }

    pub(super) fn clear(&mut self) {
        self.appended.clear();
        self.keyed.clear();
        self.steps.clear();
        (self.records, self.bytes) = (0, 0);
    }

    pub(super) fn statements(&self, bytes_max: usize) -> Result<Vec<String>, Failure> {
        let deleted = Vec::from_iter(self.keyed.iter().filter(|(_, changes)| changes.is_deleted).map(|(key, _)| key));
        let mut statements = Vec::new();
        for keys in deleted.chunks(DELETED_KEYS_MAX) {
            statements.extend(split(&self.delete, &mut keys.iter().copied(), " OR ", "", bytes_max)?);
        }
        let mut rows = Vec::from_iter(self.keyed.values().flat_map(|changes| &changes.rows));
        if self.order == Order::Upserts {
            rows.sort();
        }
        statements.extend(split(
            &self.insert,
            &mut rows.iter().map(|(_, row)| row),
            ",",
            &self.on_duplicate,
            bytes_max,
        )?);
        for step in &self.steps {
            statements.extend(match step {
                Step::Upserts(rows) => split(&self.insert, &mut rows.iter(), ",", &self.on_duplicate, bytes_max)?,
                Step::Deletion(key) => split(&self.delete, &mut [key].into_iter(), "", "", bytes_max)?,
            });
        }
        statements.extend(split(&self.insert, &mut self.appended.iter(), ",", "", bytes_max)?);
        Ok(statements)
    }

    pub(super) fn appends_as_upserts(&self, bytes_max: usize) -> Result<Vec<String>, Failure> {
        split(&self.insert, &mut self.appended.iter(), ",", &self.on_duplicate, bytes_max)
    }
}

/// Lists the tuples between `head` and `tail`, in as few statements as fit.
fn split(
    head: &str,
    tuples: &mut dyn Iterator<Item = &String>,
    separator: &str,
    tail: &str,
    bytes_max: usize,
) -> Result<Vec<String>, Failure> {
    let mut statements: Vec<String> = Vec::new();
    for tuple in tuples {
        let fits = |start: &str| start.len() + tuple.len() + separator.len() + tail.len() <= bytes_max;
        match statements.last_mut() {
            Some(statement) if fits(statement) => statement.extend([separator, tuple]),
            _ if fits(head) => statements.push(format!("{head}{tuple}")),
            _ => return Err(Failure::too_large(tuple.len())),
        }
    }
    Ok(statements.into_iter().map(|statement| statement + tail).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_change_of_each_key_is_written_in_key_order_after_the_deletions() {
        let columns = ["k", "v"].map(|name| Column::new([name, "int", ""].map(str::to_owned)));
        let mut batch = Batch::new(&TableName::parse("t").unwrap(), columns.into(), vec![0]);
        for (value, (key, is_delete)) in
            [(2, true), (3, false), (2, false), (1, false), (3, true)].into_iter().enumerate()
        {
            batch.push(&Change { is_delete, values: [key, value].map(|it| Value::Text(it.to_string())).into() });
        }
        let upsert = "INSERT INTO `t` (`k`, `v`) VALUES (1,3),(2,2) ON DUPLICATE KEY UPDATE `k` = VALUES(`k`), `v` = VALUES(`v`)";
        assert_eq!(batch.statements(upsert.len()).unwrap(), ["DELETE FROM `t` WHERE (`k` = 3)", upsert]);
        assert_eq!(batch.statements(upsert.len() - 1).unwrap().len(), 3);
        assert!(batch.statements(50).is_err());
    }
}
