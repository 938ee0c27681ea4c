//! Change data capture, independent of the database: a resumable snapshot of a table, then its changes from the log.
//!
//! A database implements [`Reader`], which fills a [`Feed`] on its own thread. Each batch carries the reader's state after its last row, and
//! checkpoints store the state of the last emitted batch. [`Ranges`] decides which changes the snapshot already contains.

mod error;
mod feed;
mod pacer;
mod ranges;
mod row;
mod source;

pub(crate) use error::CdcError;
pub(crate) use feed::Feed;
pub(crate) use pacer::Pacer;
pub(crate) use ranges::{Filter, Ranges, update_kinds};
pub use row::{CapturedRow, ChangeKind};
pub(crate) use source::{Decode, Reader, add_source};

/// What a source of changes reads in a job without state. Flink CDC's `scan.startup.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartupMode {
    /// The table's rows, then its changes.
    #[default]
    Initial,
    /// Only changes. They may retract rows that were never emitted.
    LatestOffset,
    /// Only the table's rows. The source then finishes.
    Snapshot,
}
