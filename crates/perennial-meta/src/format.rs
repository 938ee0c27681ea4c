//! The stored and sent form of Raft's ids, memberships and messages.
//!
//! Every release reads these bytes, so the order of fields and variants is frozen: postcard stores no names. openraft is built without
//! `serde`, and an update of it can only break the conversions here, at compile time. `format/tests.rs` has the golden bytes.

mod message;

use std::collections::{BTreeMap, BTreeSet};

use openraft::impls::BasicNode;
use serde::{Deserialize, Serialize};

use crate::raft;

pub(crate) use message::{
    AppendRequest, AppendResponse, HeartbeatResponse, SnapshotHeader, SnapshotResponse, TransferRequest,
    TransferResponse, VoteRequest, VoteResponse,
};

/// Bytes that can be decoded, but hold no valid Raft value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidValue {
    #[error("internal error: a Raft vote has no candidate")]
    VoteWithoutMember,
    #[error("internal error: voting member number {0} of the Raft group has no address")]
    VoterWithoutAddress(u64),
    #[error("internal error: a Raft append request has entry {found} where {expected} is expected")]
    EntryOutOfOrder { found: u64, expected: u64 },
    #[error("internal error: a Raft append response reports a conflict, but no previous entry was sent")]
    ConflictWithoutEntry,
}

/// The id of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogId {
    term: u64,
    index: u64,
}

impl From<raft::LogId> for LogId {
    fn from(id: raft::LogId) -> Self {
        Self { term: raft::term_of(&id), index: id.index }
    }
}

impl From<LogId> for raft::LogId {
    fn from(id: LogId) -> Self {
        raft::log_id(id.term, id.index)
    }
}

/// A member's vote in a term. It is committed once a quorum has granted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    /// Never `None`; the first format has the marker byte.
    member: Option<u64>,
    committed: bool,
}

impl From<raft::Vote> for Vote {
    fn from(vote: raft::Vote) -> Self {
        Self { term: vote.leader_id.term, member: Some(vote.leader_id.voted_for), committed: vote.committed }
    }
}

impl TryFrom<Vote> for raft::Vote {
    type Error = InvalidValue;

    fn try_from(Vote { term, member, committed }: Vote) -> Result<Self, InvalidValue> {
        let member = member.ok_or(InvalidValue::VoteWithoutMember)?;
        Ok(if committed { Self::new_committed(term, member) } else { Self::new(term, member) })
    }
}

/// The members of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    /// Two sets during a change of the membership, otherwise one.
    voters: Vec<BTreeSet<u64>>,
    /// Voters and learners, each as `name=host:port` or `host:port`.
    nodes: BTreeMap<u64, String>,
}

impl From<&raft::Membership> for Membership {
    fn from(membership: &raft::Membership) -> Self {
        let nodes = membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
        Self { voters: membership.get_joint_config().clone(), nodes }
    }
}

impl TryFrom<Membership> for raft::Membership {
    type Error = InvalidValue;

    fn try_from(Membership { voters, nodes }: Membership) -> Result<Self, InvalidValue> {
        let nodes: BTreeMap<u64, BasicNode> = nodes.into_iter().map(|(id, node)| (id, BasicNode::new(node))).collect();
        Self::new(voters, nodes).map_err(|missing| InvalidValue::VoterWithoutAddress(missing.node_id))
    }
}

/// A membership, with the entry that set it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembership {
    entry: Option<LogId>,
    membership: Membership,
}

impl From<&raft::StoredMembership> for StoredMembership {
    fn from(stored: &raft::StoredMembership) -> Self {
        Self { entry: stored.log_id().map(Into::into), membership: stored.membership().into() }
    }
}

impl TryFrom<StoredMembership> for raft::StoredMembership {
    type Error = InvalidValue;

    fn try_from(StoredMembership { entry, membership }: StoredMembership) -> Result<Self, InvalidValue> {
        Ok(Self::new(entry.map(Into::into), membership.try_into()?))
    }
}

/// The header of a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotMeta {
    last_entry: Option<LogId>,
    membership: StoredMembership,
    /// Always empty; the first format has the field.
    id: String,
}

impl From<&raft::SnapshotMeta> for SnapshotMeta {
    fn from(meta: &raft::SnapshotMeta) -> Self {
        let raft::SnapshotMeta { last_log_id, last_membership } = meta;
        Self { last_entry: last_log_id.map(Into::into), membership: last_membership.into(), id: String::new() }
    }
}

impl TryFrom<SnapshotMeta> for raft::SnapshotMeta {
    type Error = InvalidValue;

    fn try_from(meta: SnapshotMeta) -> Result<Self, InvalidValue> {
        Ok(Self { last_log_id: meta.last_entry.map(Into::into), last_membership: meta.membership.try_into()? })
    }
}

#[cfg(test)]
mod tests;
