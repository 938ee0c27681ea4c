//! Captured rows, in the database's text form.

use std::fmt::Display;
use std::mem;
use std::ops::Range;
use std::str::FromStr;

use perennial::{Record, UserError};

use super::{CapturedTable, Progress};

/// Stands for a value that an update has not changed, and that the log omits.
const UNCHANGED: Range<usize> = usize::MAX..usize::MAX;

/// What happened to a row. An update of the primary key is a `Delete` and an `Insert`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Record)]
#[non_exhaustive]
pub enum ChangeKind {
    /// A new row, or a row of the snapshot.
    Insert,
    /// The old row of an update. The new row follows immediately.
    UpdateBefore,
    /// The new row of an update.
    UpdateAfter,
    /// A deleted row, with all its values.
    Delete,
}

impl ChangeKind {
    /// Whether the row leaves the table.
    pub fn is_retraction(self) -> bool {
        matches!(self, Self::UpdateBefore | Self::Delete)
    }
}

/// A row that enters or leaves a table. Columns are numbered from 0, in the order in which the source names them.
#[derive(Clone, Copy)]
pub struct CapturedRow<'a> {
    table: &'a CapturedTable,
    header: &'a Header,
    values: &'a [Option<Range<usize>>],
    bytes: &'a [u8],
}

impl<'a> CapturedRow<'a> {
    /// What happened to the row.
    pub fn kind(&self) -> ChangeKind {
        self.header.kind
    }

    /// When its transaction was committed, in milliseconds since 1970. `None` for a row of the snapshot.
    pub fn commit_ms(&self) -> Option<i64> {
        self.header.commit_ms
    }

    /// The schema of its table; in MySQL, the database.
    pub fn schema_name(&self) -> &'a str {
        &self.table.id.schema
    }

    /// The name of its table, which tells the shards of a pattern apart.
    pub fn table_name(&self) -> &'a str {
        &self.table.id.name
    }

    /// In upsert mode, identifies the snapshot of its table that the row belongs to or follows.
    #[doc(hidden)]
    pub fn generation(&self) -> u64 {
        self.table.generation
    }

    /// In upsert mode, whether this is no row but a marker: all remaining rows of its generation have left the table.
    #[doc(hidden)]
    pub fn ends_generation(&self) -> bool {
        self.header.table.is_none()
    }

    /// In upsert mode, whether the column keeps the value that the row had before this update.
    #[doc(hidden)]
    pub fn is_unchanged(&self, column: usize) -> bool {
        self.values.get(column) == Some(&Some(UNCHANGED))
    }

    pub(super) fn table(&self) -> &'a CapturedTable {
        self.table
    }

    /// A value as the database prints it. `None` for null, or if there is no such column.
    #[inline]
    pub fn bytes(&self, column: usize) -> Option<&'a [u8]> {
        self.bytes.get(self.values.get(column)?.clone()?)
    }

    /// Parses a value that may be null.
    pub fn get<V: FromStr<Err: Display>>(&self, column: usize) -> Result<Option<V>, UserError> {
        if column >= self.values.len() {
            return Err(format!(
                "there is no column {column}: the source reads {} columns, numbered from \
                0",
                self.values.len()
            )
            .into());
        }
        let Some(bytes) = self.bytes(column) else { return Ok(None) };
        Ok(Some(
            str::from_utf8(bytes)?.parse().map_err(|error| {
                format!("cannot parse the value of captured column {column}, counted from 0: {error}")
            })?,
        ))
    }

    /// Parses a value that must not be null.
    pub fn require<V: FromStr<Err: Display>>(&self, column: usize) -> Result<V, UserError> {
        self.get(column)?.ok_or_else(|| format!("column {column} is null").into())
    }
}

struct Header {
    /// An index into the tables of the batch. `None` in a marker.
    table: Option<usize>,
    kind: ChangeKind,
    commit_ms: Option<i64>,
    values: Range<usize>,
}

/// Rows in shared buffers, so that no allocation per row crosses threads.
#[derive(Default)]
pub(super) struct Rows {
    headers: Vec<Header>,
    values: Vec<Option<Range<usize>>>,
    bytes: Vec<u8>,
    /// Tables as they were in generations that end after these rows.
    pub(super) ended: Vec<CapturedTable>,
}

impl Rows {
    /// A snapshot or a large transaction can be interrupted after each batch.
    const ROWS_MAX: usize = 256;
    const BYTES_MAX: usize = 256 << 10;

    pub(super) fn push<V: AsRef<[u8]>>(
        &mut self,
        table: usize,
        kind: ChangeKind,
        commit_ms: Option<i64>,
        values: impl IntoIterator<Item = Option<V>>,
    ) {
        let first = self.values.len();
        self.values.extend(values.into_iter().map(|value| {
            let start = self.bytes.len();
            self.bytes.extend_from_slice(value?.as_ref());
            Some(start..self.bytes.len())
        }));
        self.headers.push(Header { table: Some(table), kind, commit_ms, values: first..self.values.len() });
    }

    #[cfg(feature = "postgres-cdc")]
    pub(super) fn mark_unchanged(&mut self, column: usize) {
        let values = self.headers.last().and_then(|last| self.values.get_mut(last.values.clone()));
        if let Some(value) = values.and_then(|values| values.get_mut(column)) {
            *value = Some(UNCHANGED);
        }
    }

    /// Leaves buffers for a batch of the same size, which then need not grow step by step.
    pub(super) fn take(&mut self) -> Self {
        let next = Self {
            headers: Vec::with_capacity(self.headers.len()),
            values: Vec::with_capacity(self.values.len()),
            bytes: Vec::with_capacity(self.bytes.len().min(Self::BYTES_MAX).next_power_of_two()),
            ended: Vec::new(),
        };
        mem::replace(self, next)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.headers.is_empty() && self.ended.is_empty()
    }

    /// The number of rows, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.headers.len(), self.bytes.len())
    }

    pub(super) fn is_full(&self) -> bool {
        self.headers.len() >= Self::ROWS_MAX || self.bytes.len() >= Self::BYTES_MAX
    }

    /// Whether the next small transaction may not fit any more.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.headers.len() >= Self::ROWS_MAX * 3 / 4 || self.bytes.len() >= Self::BYTES_MAX * 3 / 4
    }

    pub(super) fn add_to_checksums<S>(&self, tables: &mut [Progress<S>]) {
        for header in &self.headers {
            let Some(progress) = header.table.and_then(|index| tables.get_mut(index)) else { continue };
            let values = self.values.get(header.values.clone()).unwrap_or_default();
            progress.integrity.add(header.kind, values.iter().map(|range| self.bytes.get(range.clone()?)));
        }
    }

    pub(super) fn iter<'a, S>(&'a self, tables: &'a [Progress<S>]) -> impl Iterator<Item = CapturedRow<'a>> {
        const MARKER: &Header = &Header { table: None, kind: ChangeKind::Delete, commit_ms: None, values: 0..0 };
        let rows = self.headers.iter().filter_map(|header| {
            let values = self.values.get(header.values.clone()).unwrap_or_default();
            Some(CapturedRow { table: &tables.get(header.table?)?.table, header, values, bytes: &self.bytes })
        });
        rows.chain(self.ended.iter().map(|table| CapturedRow { table, header: MARKER, values: &[], bytes: &[] }))
    }
}
