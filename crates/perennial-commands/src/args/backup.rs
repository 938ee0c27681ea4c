//! `perennial backup`.

use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::Subcommand;

use super::Output;

/// Commands about backups.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Copy the metadata, the artifacts, and the checkpoints and savepoints that the cluster stores; only new files are
    /// transferred
    Create {
        /// Backup directory on this machine, or s3://bucket/path
        #[arg(value_name = "DIR")]
        directory: String,
        /// Number of backups to retain. By default, the same as for the previous backup, or 3
        #[arg(long, value_name = "N")]
        keep: Option<NonZeroU32>,
    },
    /// List the backups in a directory; needs no cluster
    List {
        /// Backup directory, or s3://bucket/path
        #[arg(value_name = "DIR")]
        directory: String,
        #[command(flatten)]
        output: Output,
    },
    /// Check every file of a backup and show its jobs; needs no cluster
    Verify {
        /// Backup directory for its newest backup, or a manifest from `backup list`
        #[arg(value_name = "BACKUP")]
        backup: String,
    },
    /// Create the data directory of one JobManager of a new cluster from a backup; needs no running cluster
    Restore {
        /// Backup directory for its newest backup, or a manifest from `backup list`
        #[arg(value_name = "BACKUP")]
        backup: String,
        /// Data directory of the new JobManager. By default jobmanager.data-dir
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
        /// Name of the new JobManager. By default jobmanager.resource-id
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// All members of the new group; each restores the same backup with the same list. By default
        /// jobmanager.raft.peers
        #[arg(long, value_name = "NAME=HOST:PORT,…")]
        peers: Option<String>,
        /// Continue without damaged or missing files; jobs that need them cannot start
        #[arg(long)]
        skip_damaged: bool,
    },
    /// In a restored cluster, declare the old cluster permanently lost and start its jobs; this cannot be undone
    TakeOver,
}
