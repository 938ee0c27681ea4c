//! The JobManager group as operators change it: who leads, who is a member, who is out of service, and its metadata as a file.
//!
//! Any JobManager answers; one that does not lead forwards to the leader.

mod convert;
mod grpc;

use std::pin::Pin;

use async_trait::async_trait;
use bytes::Bytes;
use perennial_types::{ClusterId, JobManagerId, LeaderEpoch, RequestId, TaskManagerId};
use tokio_stream::Stream;

use crate::dispatcher::Unavailable;
use crate::taskmanager::LogLevel;

pub use grpc::{GroupClient, GroupServer};

/// Bytes of a snapshot file in order. Ends after the last byte or an error.
pub type SnapshotBytes = Pin<Box<dyn Stream<Item = std::io::Result<Bytes>> + Send>>;

/// Reaches the group, wherever the leader is.
///
/// Members are named by number or name, as `perennial member list` shows them. Every call answers within the
/// implementation's deadline; a change that was not answered may still happen, and may be asked for again.
#[async_trait]
pub trait GroupGateway: Send + Sync + 'static {
    /// Hands the leadership to a member, or to the one that is furthest. Resolves once that member leads.
    async fn transfer_leader(&self, to: Option<String>) -> Result<LeaderTransfer, GroupError>;

    /// Changes one member. Resolves once the change is committed.
    async fn change_member(&self, change: MemberChange) -> Result<ChangedMember, GroupError>;

    /// What a process of this name has to know to join, as the asked member has it; `None` while that member knows no group.
    async fn find_place(&self, name: String) -> Result<Option<Place>, GroupError>;

    /// The leader's metadata as of now.
    async fn save_snapshot(&self) -> Result<SnapshotContent, GroupError>;

    /// Ends the processes of all members that are reached. What they know is kept, and tasks go on until they miss them.
    async fn shut_down(&self) -> Result<(), GroupError>;

    /// Tells one process something about itself, which it forgets when it ends. Resolves once it was told.
    async fn instruct(&self, node: Node, instruction: Instruction) -> Result<(), GroupError>;

    /// Protects checkpoint files from garbage collection on all reachable members, so that a backup can copy them. A lease
    /// expires a minute after its last step.
    async fn lease_files(&self, lease: RequestId, step: LeaseStep) -> Result<(), GroupError>;
}

/// What to do with a lease on checkpoint files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaseStep {
    /// Protect all files, including future ones.
    Acquire,
    /// Extend the lease. The first renewal narrows it to the files that exist then.
    Renew,
    /// End the lease.
    Release,
}

/// Why the group did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// There is no such member.
    #[error("{0}")]
    UnknownMember(String),
    /// It would be unsafe, or makes no sense; the text says why and what to do.
    #[error("{0}")]
    Refused(String),
    /// The group cannot answer now; try again.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// A member of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// Its number.
    pub id: JobManagerId,
    /// Its name.
    pub name: String,
    /// RPC address, `host:port`.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
}

/// A leadership that was handed over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderTransfer {
    /// Who led.
    pub from: GroupMember,
    /// Who leads.
    pub to: GroupMember,
    /// Epoch of the old leadership.
    pub old_epoch: LeaderEpoch,
    /// Epoch of the new one.
    pub new_epoch: LeaderEpoch,
    /// Milliseconds without a leader, as the old one saw it.
    pub gap_ms: u64,
}

/// A process of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// A member, by number or name.
    JobManager(String),
    /// A TaskManager.
    TaskManager(TaskManagerId),
}

/// What a process can be told about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Instruction {
    /// To be out of service without ending, or back in it.
    ///
    /// A JobManager keeps its vote and no leadership; only one may be like that, and only while all others are reached. A TaskManager
    /// offers no slots, and what it runs goes on elsewhere.
    Maintenance(bool),
    /// To log more or less.
    LogLevel(LogLevel),
}

/// What to do with a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Take in a new member, without a vote.
    Add {
        /// Its name, which no other member has.
        name: String,
        /// Its RPC address, `host:port`.
        address: String,
    },
    /// Give a member a vote.
    Promote(String),
    /// Take a member out, for good.
    Remove(String),
    /// Put an empty member in the place of one whose data directory is lost.
    Replace(String),
}

/// A member after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedMember {
    /// As it is now, or was when it was removed.
    pub member: GroupMember,
    /// Whether it was so before.
    pub was_so: bool,
}

/// What a process that joins has to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The cluster.
    pub cluster: ClusterId,
    /// Hash of the founding members' names.
    pub group: u64,
    /// The number it was given.
    pub id: JobManagerId,
    /// Log index of the membership below.
    pub index: u64,
    /// Every member, this one included.
    pub members: Vec<GroupMember>,
}

/// A snapshot file.
pub struct SnapshotContent {
    /// Its size.
    pub size: u64,
    /// Its bytes.
    pub bytes: SnapshotBytes,
}
