//! Fails at an incomplete before image of a Debezium changelog that is not read by key.
//!
//! Such an image has only the key, but so has a row whose other columns are all null. The check therefore remembers the keys that have
//! had such a row. It keeps 16 bits of their hashes: a collision only lets an image pass. Without a declared key, an image with a
//! single value counts as one with only its key.

use std::collections::BTreeSet;

use perennial::{FunctionInitializationContext, FunctionSnapshotContext, Key, RuntimeContext, UserError};
use perennial_sql_expr::{Field, Row, RowKey, Value, Zone, text};
use perennial_sql_planner::physical::{Source, Usage};
use perennial_sql_planner::session::options::REPEATED_CHANGES;
use perennial_sql_planner::table::{Changes, ColumnKind};
use perennial_sql_planner::updates::{is_applied_by_key, uses_old_rows};

use super::Context;
use crate::formats::OldRows;

const STATE: &str = "key-only rows";

/// What the consumers of a source need of its before images.
pub(crate) fn needed(context: &Context<'_>) -> OldRows {
    match context.step.changes {
        Changes::Upsert if uses_old_rows(context.steps, context.step) => OldRows::Optional,
        Changes::Upsert => OldRows::Omitted,
        _ if is_applied_by_key(context.steps, context.step) => OldRows::Optional,
        _ => OldRows::Whole,
    }
}

#[derive(Clone)]
pub(super) struct Check {
    table: String,
    fields: Vec<Field>,
    zone: Zone,
    key: Vec<usize>,
    /// The physical columns outside the key.
    others: Vec<usize>,
    /// The physical columns that the query does not read. Outside the key, the source says only whether they are null.
    unread: Vec<usize>,
    key_only_rows: BTreeSet<u16>,
    /// `None` once the job has accepted an incomplete image.
    runtime: Option<RuntimeContext>,
}

impl Check {
    /// `None` if the source's old rows are always whole, or are not needed.
    pub(super) fn new(Source { table, usage, .. }: &Source, context: &Context<'_>) -> Option<Self> {
        let physical = table.columns.iter().enumerate().filter(|(_, column)| column.kind == ColumnKind::Physical);
        let physical = physical.map(|(index, _)| index);
        (!table.is_captured() && needed(context) == OldRows::Whole).then(|| Self {
            table: table.name.clone(),
            fields: table.fields(),
            zone: context.settings.zone.clone(),
            key: table.primary_key.clone(),
            others: physical.clone().filter(|index| !table.primary_key.contains(index)).collect(),
            unread: physical.filter(|index| usage.get(*index) == Some(&Usage::Unused)).collect(),
            key_only_rows: BTreeSet::new(),
            runtime: None,
        })
    }

    pub(super) fn open(&mut self, runtime: &RuntimeContext) {
        self.runtime = Some(runtime.clone());
    }

    pub(super) fn restore(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        self.key_only_rows = state.union_list_state::<Vec<u16>>(STATE)?.into_iter().flatten().collect();
        Ok(())
    }

    pub(super) fn snapshot(&self, state: &mut FunctionSnapshotContext) {
        if !self.key_only_rows.is_empty() {
            state.union_list_state(STATE, [self.stored()]);
        }
    }

    fn stored(&self) -> Vec<u16> {
        self.key_only_rows.iter().copied().collect()
    }

    /// Also makes the unread columns null.
    pub(super) fn apply(&mut self, row: &mut Row) -> Result<(), UserError> {
        if let Some(hash) = self.hash_if_key_only(row) {
            if !row.kind.is_retraction() {
                self.key_only_rows.insert(hash);
            } else if !self.key_only_rows.contains(&hash) && self.lacks_read_column(row) {
                self.on_incomplete(row)?;
            }
        }
        for column in &self.unread {
            row.values.get_mut(*column).into_iter().for_each(|value| *value = Value::Null);
        }
        Ok(())
    }

    fn hash_if_key_only(&self, row: &Row) -> Option<u16> {
        let mut present = self.others.iter().filter(|column| !row.get(**column).is_null());
        match present.next() {
            None => Some(RowKey::new(&row.values, &self.key).key_hash() as u16),
            Some(&only) if self.key.is_empty() && present.next().is_none() => Some(only as u16),
            Some(_) => None,
        }
    }

    fn lacks_read_column(&self, row: &Row) -> bool {
        self.others.iter().any(|column| row.get(*column).is_null() && !self.unread.contains(column))
    }

    #[cold]
    fn on_incomplete(&mut self, row: &Row) -> Result<(), UserError> {
        let Some(runtime) = &self.runtime else { return Ok(()) };
        let is_known = |column: &&usize| !self.unread.contains(column) || *row.get(**column) != Value::Bool(true);
        let read = self.key.iter().chain(&self.others).filter(is_known);
        let values = read.filter_map(|column| {
            let (Field { name, ty }, value) = (self.fields.get(*column)?, row.get(*column));
            Some(format!(
                "{name} = {}",
                if value.is_null() { "NULL".to_owned() } else { text::format(value, ty, &self.zone) }
            ))
        });
        runtime.on_inexact_output(&format!(
            "a before image of `{}` has only its key ({}), so the job cannot retract the old row. Give a PostgreSQL table \
             REPLICA IDENTITY FULL for later changes; or declare the PRIMARY KEY, and start the job without state and without \
             '{REPEATED_CHANGES}' = 'false'",
            self.table,
            Vec::from_iter(values).join(", ")
        ))?;
        self.runtime = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::encoded;

    use super::*;

    #[test]
    fn key_only_rows_keep_their_bytes() {
        let stored = |key: Vec<usize>, others: Vec<usize>| {
            let mut check = Check {
                table: String::new(),
                fields: Vec::new(),
                zone: Zone::default(),
                key,
                others,
                unread: Vec::new(),
                key_only_rows: BTreeSet::new(),
                runtime: None,
            };
            check.apply(&mut Row::insert(vec![Value::Null, Value::Int(7)])).unwrap();
            encoded(&check.stored())
        };
        assert_eq!(STATE, "key-only rows");
        assert_eq!(stored(Vec::new(), vec![0, 1]), [1, 0, 0, 0, 1, 0]);
        assert_eq!(stored(vec![1], vec![0]), [1, 0, 0, 0, 228, 68]);
    }
}
