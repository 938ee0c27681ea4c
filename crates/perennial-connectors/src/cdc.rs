//! Change data capture, independent of the database: resumable snapshots of tables, then their changes from one log.
//!
//! A database implements [`Reader`], which fills a [`Feed`] on its own thread. Each batch carries the state of each table after its last
//! row, and checkpoints store the states of the last emitted batch. [`Ranges`] decides which changes a snapshot already contains.
//!
//! Each table has its own position, so a table without state can join at any time. That one path serves a first start, a table that an
//! upgrade adds, a new shard, and a repair, which only discards the table's state.

mod error;
mod feed;
mod integrity;
mod pacer;
mod ranges;
mod reader;
mod row;
mod source;
mod stored;
mod table;
mod verification;

pub(crate) use error::{CdcError, InTable};
pub(crate) use feed::Feed;
#[cfg(feature = "postgres-cdc")]
pub(crate) use feed::Tables;
pub(crate) use integrity::Integrity;
pub(crate) use pacer::Pacer;
pub(crate) use ranges::{Filter, Ranges, update_kinds};
#[cfg(feature = "postgres-cdc")]
pub(crate) use reader::block_on;
pub(crate) use reader::{Attempt, Reader, ReaderState, find_shards};
pub use row::{CapturedRow, ChangeKind};
pub(crate) use source::{Decode, add_source};
pub use table::OutputOptions;
pub(crate) use table::{CapturedTable, NameFilter, Progress, Selection, TableId};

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
