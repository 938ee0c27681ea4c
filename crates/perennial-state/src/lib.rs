//! State: keyed tables in memory, sorted runs for checkpoints and for what does not fit there.
//!
//! Start with [`KeyedStore`], then [`write_state_file`] and [`StateFileReader`]. The crate `perennial-storage` stores the files.
//! Everything here blocks, so files are written and read by threads that may wait for a disk.

mod background;
mod budget;
mod check;
mod entries;
mod format;
mod frozen;
mod memory;
mod pages;
mod purge;
mod run;
mod selector;
mod spill_directory;
mod spool;
mod store;
mod sweep;
mod table;
mod table_view;
mod time_queue;

pub use budget::{Budget, StateHome, StateMeter};
pub use check::check_files;
pub use entries::{Entries, EntryBuffer};
pub use format::{
    Block, EntryOrder, KeyedState, QueueHeader, RunHeader, STATE_FILE_VERSION, StateFileError, StateFileHeader,
    StateFileReader, StateHeader, StoreHeader, WrittenFile, write_state_file,
};
pub use frozen::Frozen;
pub use memory::prefetch_slice;
pub use pages::{PageStore, Pages};
pub use purge::Purger;
pub use run::{Destination, Run, RunUpload, SnapshotCount, read_runs};
pub use selector::{ByOwned, ByRef, KeySelector};
pub use spill_directory::SpillDirectory;
pub use store::{KeyedStore, ScanCursor, UnsortedBudget, Visitor};
pub use sweep::Freeze;
pub use table::KeyedTable;
pub use time_queue::{DueTimes, TimeQueue};
