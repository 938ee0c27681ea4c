//! Backups of a cluster: a metadata snapshot with the artifacts and checkpoint files that it references.
//!
//! ```text
//! DIR/backup-owner        the cluster that may write here
//! DIR/backup-7.manifest   the files of one backup; written last, so a backup is complete or absent
//! DIR/files/DIGEST-ID     a file by its SHA-256, shared between backups and never overwritten
//! DIR/locks/ID.lock       exists while a backup is being written
//! ```
//! `perennial backup create` and the leader's schedule both call [`create()`]. Start reading there.

mod contents;
mod create;
mod error;
mod lease;
mod lock;
mod manifest;
mod repository;
mod restore;
mod schedule;
mod source;
#[cfg(test)]
mod tests;
mod transfer;

pub use contents::{JobSummary, running_jobs};
pub use create::{Created, create};
pub use error::{BackupError, OnDamage};
pub(crate) use lease::Leases;
pub use manifest::Manifest;
pub use repository::Repository;
pub use restore::{Target, restore, restore_at_startup};
pub(crate) use schedule::{Schedule, ScheduleStatus};
pub use source::Cluster;
pub use transfer::Transfer;
