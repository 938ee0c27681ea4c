//! The messages of Raft, and their conversions from and to openraft's.

use openraft::raft::{AppendError, TransferLeaderError};
use serde::{Deserialize, Serialize};

use super::{InvalidValue, LogId, Membership, SnapshotMeta, Vote};
use crate::raft::{self, Proposal, TypeConfig};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    id: LogId,
    payload: Payload,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Payload {
    Blank,
    Command(Proposal),
    Membership(Membership),
}

/// Entries for a follower; none in a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    vote: Vote,
    previous: Option<LogId>,
    entries: Vec<Entry>,
    committed: Option<LogId>,
}

impl From<raft::AppendRequest> for AppendRequest {
    fn from(request: raft::AppendRequest) -> Self {
        let raft::AppendRequest { vote, prev_log_id, entries, leader_commit } = request;
        let entry = |entry: raft::Entry| Entry {
            id: entry.log_id.into(),
            payload: match entry.payload {
                raft::Payload::Blank => Payload::Blank,
                raft::Payload::Normal(command) => Payload::Command(command),
                raft::Payload::Membership(membership) => Payload::Membership((&membership).into()),
            },
        };
        Self {
            vote: vote.into(),
            previous: prev_log_id.map(Into::into),
            entries: entries.into_iter().map(entry).collect(),
            committed: leader_commit.map(Into::into),
        }
    }
}

impl TryFrom<AppendRequest> for raft::AppendRequest {
    type Error = InvalidValue;

    fn try_from(request: AppendRequest) -> Result<Self, InvalidValue> {
        let mut expected = request.previous.map_or(0, |id| id.index.saturating_add(1));
        let mut entries = Vec::with_capacity(request.entries.len());
        for Entry { id, payload } in request.entries {
            // openraft panics on entries that are not consecutive.
            if id.index != expected {
                return Err(InvalidValue::EntryOutOfOrder { found: id.index, expected });
            }
            expected = expected.saturating_add(1);
            let payload = match payload {
                Payload::Blank => raft::Payload::Blank,
                Payload::Command(command) => raft::Payload::Normal(command),
                Payload::Membership(membership) => raft::Payload::Membership(membership.try_into()?),
            };
            entries.push(raft::Entry { log_id: id.into(), payload });
        }
        Ok(Self {
            vote: request.vote.try_into()?,
            prev_log_id: request.previous.map(Into::into),
            entries,
            leader_commit: request.committed.map(Into::into),
        })
    }
}

/// The response to an append in a pipeline. It has no hint for a conflict, so the leader bisects the follower's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The log is durable up to this entry.
    Accepted(Option<LogId>),
    Rejected(AppendRejection),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendRejection {
    /// The log lacks this entry, which precedes those of the request.
    Conflict(LogId),
    HigherVote(Vote),
}

impl From<raft::AppendResult> for AppendResponse {
    fn from(result: raft::AppendResult) -> Self {
        match result {
            Ok(last) => Self::Accepted(last.map(Into::into)),
            Err(AppendError::Conflict { log_id, hint: _ }) => Self::Rejected(AppendRejection::Conflict(log_id.into())),
            Err(AppendError::HigherVote(vote)) => Self::Rejected(AppendRejection::HigherVote(vote.into())),
        }
    }
}

impl TryFrom<AppendResponse> for raft::AppendResult {
    type Error = InvalidValue;

    fn try_from(response: AppendResponse) -> Result<Self, InvalidValue> {
        Ok(match response {
            AppendResponse::Accepted(last) => Ok(last.map(Into::into)),
            AppendResponse::Rejected(AppendRejection::Conflict(id)) => {
                Err(AppendError::Conflict { log_id: id.into(), hint: None })
            }
            AppendResponse::Rejected(AppendRejection::HigherVote(vote)) => {
                Err(AppendError::HigherVote(vote.try_into()?))
            }
        })
    }
}

/// The response to a single append, which leaders send only as a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HeartbeatResponse {
    Accepted,
    /// No release sends this variant, but it fixes the numbers of the later ones.
    AcceptedUpTo(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<raft::AppendResult> for HeartbeatResponse {
    fn from(result: raft::AppendResult) -> Self {
        match result {
            Ok(_) => Self::Accepted,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

impl HeartbeatResponse {
    /// The result of the request with this previous and last entry.
    pub(crate) fn into_result(
        self,
        previous: Option<raft::LogId>,
        last: Option<raft::LogId>,
    ) -> Result<raft::AppendResult, InvalidValue> {
        Ok(match self {
            Self::Accepted => Ok(last),
            Self::AcceptedUpTo(last) => Ok(last.map(Into::into)),
            Self::Conflict => {
                Err(AppendError::Conflict { log_id: previous.ok_or(InvalidValue::ConflictWithoutEntry)?, hint: None })
            }
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote.try_into()?)),
        })
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: Vote,
    last_entry: Option<LogId>,
    /// Whether the leader has handed over or is known to be dead, so that its lease does not count.
    overrides_lease: bool,
}

impl From<raft::VoteRequest> for VoteRequest {
    fn from(request: raft::VoteRequest) -> Self {
        let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        let overrides_lease = leadership_transfer_from.is_some();
        Self { vote: vote.into(), last_entry: last_log_id.map(Into::into), overrides_lease }
    }
}

impl VoteRequest {
    /// The request as a member with the vote `own` receives it.
    ///
    /// openraft overrides only the lease of the leader that the request names. This format names none and overrides any, which is safe
    /// because no read relies on a lease.
    pub(crate) fn received_with(self, own: raft::Vote) -> Result<raft::VoteRequest, InvalidValue> {
        Ok(raft::VoteRequest {
            vote: self.vote.try_into()?,
            last_log_id: self.last_entry.map(Into::into),
            leadership_transfer_from: self.overrides_lease.then_some(own),
        })
    }
}

/// The response to a [`VoteRequest`], with the voter's own vote and last entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    vote: Vote,
    is_granted: bool,
    last_entry: Option<LogId>,
}

impl From<raft::VoteResponse> for VoteResponse {
    fn from(response: raft::VoteResponse) -> Self {
        let raft::VoteResponse { vote, vote_granted, last_log_id } = response;
        Self { vote: vote.into(), is_granted: vote_granted, last_entry: last_log_id.map(Into::into) }
    }
}

impl TryFrom<VoteResponse> for raft::VoteResponse {
    type Error = InvalidValue;

    fn try_from(VoteResponse { vote, is_granted, last_entry }: VoteResponse) -> Result<Self, InvalidValue> {
        Ok(Self { vote: vote.try_into()?, vote_granted: is_granted, last_log_id: last_entry.map(Into::into) })
    }
}

/// A leader hands over to a member that has its last entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    leader: Vote,
    to: u64,
    last_entry: Option<LogId>,
}

impl From<raft::TransferRequest> for TransferRequest {
    fn from(request: raft::TransferRequest) -> Self {
        let last_entry = request.last_log_id().copied().map(Into::into);
        Self { leader: (*request.from_leader()).into(), to: *request.to_node_id(), last_entry }
    }
}

impl TryFrom<TransferRequest> for raft::TransferRequest {
    type Error = InvalidValue;

    fn try_from(TransferRequest { leader, to, last_entry }: TransferRequest) -> Result<Self, InvalidValue> {
        Ok(Self::new(leader.try_into()?, to, last_entry.map(Into::into)))
    }
}

/// The response to a [`TransferRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferResponse {
    Accepted,
    Rejected(TransferRejection),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferRejection {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotDurable { expected: Option<LogId>, actual: Option<LogId> },
}

impl From<raft::TransferResult> for TransferResponse {
    fn from(result: raft::TransferResult) -> Self {
        Self::Rejected(match result {
            Ok(()) => return Self::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferRejection::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferRejection::LogNotDurable { expected: expected.map(Into::into), actual: actual.map(Into::into) }
            }
        })
    }
}

impl TryFrom<TransferResponse> for raft::TransferResult {
    type Error = InvalidValue;

    fn try_from(response: TransferResponse) -> Result<Self, InvalidValue> {
        let TransferResponse::Rejected(rejection) = response else { return Ok(Ok(())) };
        Ok(Err(match rejection {
            TransferRejection::VoteChanged { expected, actual } => {
                TransferLeaderError::VoteChanged { expected: expected.try_into()?, actual: actual.try_into()? }
            }
            TransferRejection::LogNotDurable { expected, actual } => TransferLeaderError::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }))
    }
}

/// The first message of a snapshot transfer. The file follows in chunks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) bytes: u64,
}

/// The response to a snapshot transfer, with the receiver's vote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotResponse {
    vote: Vote,
}

impl From<openraft::raft::SnapshotResponse<TypeConfig>> for SnapshotResponse {
    fn from(response: openraft::raft::SnapshotResponse<TypeConfig>) -> Self {
        Self { vote: response.vote.into() }
    }
}

impl TryFrom<SnapshotResponse> for openraft::raft::SnapshotResponse<TypeConfig> {
    type Error = InvalidValue;

    fn try_from(response: SnapshotResponse) -> Result<Self, InvalidValue> {
        Ok(Self::new(response.vote.try_into()?))
    }
}
