//! State: keyed tables in memory, sorted runs for checkpoints and for what does not fit there, and the storage of checkpoints.
//!
//! Start with [`KeyedStore`], then [`write_state_file`] and [`StateFileReader`]. A [`Storage`] holds the files, and
//! [`Places`] finds the storage at an address.
//! Everything here blocks, so files are written and read by threads that may wait for a disk.

mod background;
mod budget;
mod copy;
mod entries;
mod format;
mod frozen;
mod kept;
mod memory;
mod metadata;
mod pages;
mod purge;
mod run;
mod selector;
mod spill_directory;
mod spool;
mod storage;
mod store;
mod sweep;
mod table;
mod table_view;
mod time_queue;

pub use background::concurrently;
pub use budget::{Budget, StateHome, StateMeter};
pub use copy::{as_savepoint, copy_as_savepoint, copy_files, note_output, stand_alone};
pub use entries::{Entries, EntryBuffer};
pub use format::{
    Block, EntryOrder, KeyedState, QueueHeader, RunHeader, STATE_FILE_VERSION, StateFileError, StateFileHeader,
    StateFileReader, StateHeader, StoreHeader, WrittenFile, write_state_file,
};
pub use frozen::Frozen;
pub use kept::{Kept, delete_checkpoint, is_mark, shared_names};
pub use memory::prefetch_slice;
pub use metadata::{
    EncodedMetadata, METADATA_FILE, METADATA_VERSION, MetadataError, check_files, encode_metadata, metadata_file,
    read_metadata, write_metadata,
};
pub use pages::{PageStore, Pages};
pub use purge::Purger;
pub use run::{Destination, Run, RunUpload, SnapshotCount, read_runs};
pub use selector::{ByOwned, ByRef, KeySelector};
pub use spill_directory::SpillDirectory;
#[cfg(feature = "s3")]
pub use storage::s3;
pub use storage::{
    AtJobManager, CHECKPOINTS_PATH, ClusterFiles, LocalDirectory, Places, Storage, Uploader, marked_directory,
};
pub use store::{KeyedStore, ScanCursor, UnsortedBudget, Visitor};
pub use sweep::Freeze;
pub use table::KeyedTable;
pub use time_queue::{DueTimes, TimeQueue};
