//! Captured rows, in the database's text form.

use std::fmt::Display;
use std::mem;
use std::ops::Range;
use std::str::FromStr;

use perennial::{Record, UserError};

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
}

impl Rows {
    /// A batch is emitted as a whole, so these limits bound how long it delays a checkpoint.
    const ROWS_MAX: usize = 256;
    const BYTES_MAX: usize = 256 << 10;

    pub(super) fn push<V: AsRef<[u8]>>(
        &mut self,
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
        self.headers.push(Header { kind, commit_ms, values: first..self.values.len() });
    }

    /// Leaves buffers for a batch of the same size, which then need not grow step by step.
    pub(super) fn take(&mut self) -> Self {
        let next = Self {
            headers: Vec::with_capacity(self.headers.len()),
            values: Vec::with_capacity(self.values.len()),
            bytes: Vec::with_capacity(self.bytes.len().min(Self::BYTES_MAX).next_power_of_two()),
        };
        mem::replace(self, next)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.headers.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.headers.len() >= Self::ROWS_MAX || self.bytes.len() >= Self::BYTES_MAX
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = CapturedRow<'_>> {
        self.headers.iter().map(|header| {
            let values = self.values.get(header.values.clone()).unwrap_or_default();
            CapturedRow { header, values, bytes: &self.bytes }
        })
    }
}
