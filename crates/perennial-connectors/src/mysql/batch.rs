//! Turns changes into statements. No I/O.

use std::collections::BTreeMap;

use super::Change;
use super::column::{Column, Value};
use super::error::Failure;
use super::table::{TableName, list, quote};

/// With more keys in a statement, the optimizer can exceed its memory limit, and then scans and locks the whole table.
const DELETED_KEYS_MAX: usize = 1000;

/// Rows and keys as tuples of literals.
pub(super) struct Batch {
    columns: Vec<Column>,
    key: Vec<usize>,
    insert: String,
    on_duplicate: String,
    delete: String,
    appended: Vec<String>,
    /// The last row of each key, or none if it is deleted. Writers that lock rows in the same order rarely deadlock.
    latest: BTreeMap<String, Option<String>>,
    pub(super) records: usize,
    pub(super) bytes: usize,
}

impl Batch {
    pub(super) fn new(table: &TableName, columns: Vec<Column>, key: Vec<usize>) -> Self {
        let names = Vec::from_iter(columns.iter().map(|column| quote(&column.name)));
        let key_names = list(key.iter().filter_map(|index| names.get(*index).cloned()));
        // Unlike `REPLACE`, this keeps undeclared columns and the rows that refer to this row.
        let assignments = list(names.iter().map(|name| format!("{name} = VALUES({name})")));
        Self {
            columns,
            key,
            insert: format!("INSERT INTO {table} ({}) VALUES ", list(names)),
            on_duplicate: format!(" ON DUPLICATE KEY UPDATE {assignments}"),
            delete: format!("DELETE FROM {table} WHERE ({key_names}) IN ("),
            appended: Vec::new(),
            latest: BTreeMap::new(),
            records: 0,
            bytes: 0,
        }
    }

    pub(super) fn push(&mut self, change: &Change) {
        let row = (!change.is_delete).then(|| self.tuple(change, 0..self.columns.len(), Column::write_literal));
        self.records += 1;
        self.bytes += row.as_ref().map_or(0, String::len);
        if self.key.is_empty() {
            self.appended.extend(row);
        } else {
            let key = self.tuple(change, self.key.iter().copied(), Column::write_key);
            self.bytes += key.len();
            self.latest.insert(key, row);
        }
    }

    fn tuple(
        &self,
        change: &Change,
        indexes: impl Iterator<Item = usize>,
        write: fn(&Column, &Value, &mut String),
    ) -> String {
        let mut tuple = String::new();
        for (column, value) in indexes.filter_map(|index| self.columns.get(index).zip(change.values.get(index))) {
            tuple.push(if tuple.is_empty() { '(' } else { ',' });
            write(column, value, &mut tuple);
        }
        tuple + ")"
    }

    pub(super) fn clear(&mut self) {
        self.appended.clear();
        self.latest.clear();
        (self.records, self.bytes) = (0, 0);
    }

    /// Deletions come first, because they free the values of unique indexes.
    pub(super) fn statements(&self, bytes_max: usize) -> Result<Vec<String>, Failure> {
        let deleted = Vec::from_iter(self.latest.iter().filter(|(_, row)| row.is_none()).map(|(key, _)| key));
        let mut statements = Vec::new();
        for keys in deleted.chunks(DELETED_KEYS_MAX) {
            statements.extend(split(&self.delete, &mut keys.iter().copied(), ")", bytes_max)?);
        }
        statements.extend(split(&self.insert, &mut self.latest.values().flatten(), &self.on_duplicate, bytes_max)?);
        statements.extend(split(&self.insert, &mut self.appended.iter(), "", bytes_max)?);
        Ok(statements)
    }

    pub(super) fn appends_as_upserts(&self, bytes_max: usize) -> Result<Vec<String>, Failure> {
        split(&self.insert, &mut self.appended.iter(), &self.on_duplicate, bytes_max)
    }
}

/// Lists the tuples between `head` and `tail`, in as few statements as fit.
fn split(
    head: &str,
    tuples: &mut dyn Iterator<Item = &String>,
    tail: &str,
    bytes_max: usize,
) -> Result<Vec<String>, Failure> {
    let mut statements: Vec<String> = Vec::new();
    for tuple in tuples {
        let fits = |start: &str| start.len() + tuple.len() + tail.len() < bytes_max;
        match statements.last_mut() {
            Some(statement) if fits(statement) => statement.extend([",", tuple]),
            _ if fits(head) => statements.push(format!("{head}{tuple}")),
            _ => {
                let problem = format!("a row of {} bytes does not fit into a statement", tuple.len());
                return Err(Failure::unsuitable(problem, "raise the server's `max_allowed_packet`"));
            }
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
        assert_eq!(batch.statements(upsert.len()).unwrap(), ["DELETE FROM `t` WHERE (`k`) IN ((3))", upsert]);
        assert_eq!(batch.statements(upsert.len() - 1).unwrap().len(), 3);
        assert!(batch.statements(50).is_err());
    }
}
