//! Savepoints, stops and checkpoints that users ask for: what is said about them, and its wire form.

use perennial_types::{CheckpointId, JobId, JobStatus, RequestId, SnapshotKind};

use super::Unavailable;
use super::convert::{bytes, job_status};
use crate::WireError;
use crate::wire::{id, pb, snapshot_kind};

/// A snapshot that a user wants of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeSnapshot {
    /// The job.
    pub job: JobId,
    /// The client's name for the wish, Flink's trigger id: the same again is the same wish.
    pub request: RequestId,
    /// What is wanted.
    pub kind: SnapshotKind,
    /// Directory below which a savepoint is to be, absolute or a URI; that of the job's options without. A checkpoint has none.
    pub directory: Option<String>,
}

/// Why a snapshot will not be taken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestSnapshotError {
    /// No such job.
    #[error("no job {job}")]
    UnknownJob {
        /// The id.
        job: JobId,
    },
    /// It has ended before.
    #[error("job {job} has ended already: {status}")]
    AlreadyEnded {
        /// The id.
        job: JobId,
        /// How it ended.
        status: JobStatus,
    },
    /// Nobody says where to.
    #[error(
        "there is no directory for a savepoint of job {job}: neither the request nor execution.checkpointing.savepoint-dir names one"
    )]
    NoDirectory {
        /// The job.
        job: JobId,
    },
    /// The directory is none that a savepoint can be in.
    #[error("the savepoint cannot be written: {reason}")]
    InvalidDirectory {
        /// What is wrong with it.
        reason: String,
    },
    /// Too many others are waited for.
    #[error("job {job} has too many pending savepoint or checkpoint requests")]
    TooMany {
        /// The job.
        job: JobId,
    },
    /// Nothing is known to have been written; try again with the same request id.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a savepoint was not deleted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DisposeSavepointError {
    /// There is none.
    #[error("{reason}")]
    Missing {
        /// What is not there.
        reason: String,
    },
    /// It is not one, is needed, or cannot be deleted.
    #[error("{reason}")]
    Refused {
        /// Why.
        reason: String,
    },
    /// Nothing is known to have been deleted; try again.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// What has become of a snapshot that was asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotOperation {
    /// What was asked for.
    pub kind: SnapshotKind,
    /// How far it is.
    pub status: SnapshotStatus,
}

/// See [`SnapshotOperation`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotStatus {
    /// It is waited for. A stop is until its job has ended.
    InProgress(SnapshotProgress),
    /// It exists.
    Completed {
        /// Its number.
        checkpoint: CheckpointId,
        /// Directory of its files.
        location: String,
    },
    /// It does not, or the job of a stop has not ended well.
    Failed {
        /// Why.
        reason: String,
    },
}

/// How far a snapshot is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// Its number; none before every task of the job runs, or while others are served first.
    pub checkpoint: Option<CheckpointId>,
    /// Subtasks that have a share in it.
    pub subtasks: u32,
    /// Those that have written theirs.
    pub acknowledged: u32,
    /// Bytes that they have written.
    pub bytes: u64,
}

impl From<TakeSnapshot> for pb::RequestSnapshotRequest {
    fn from(take: TakeSnapshot) -> Self {
        let TakeSnapshot { job, request, kind, directory } = take;
        let kind = pb::SnapshotKind::from(kind).into();
        Self { job: bytes(job.as_bytes()), request: bytes(request.as_bytes()), kind, directory }
    }
}

impl TryFrom<pb::RequestSnapshotRequest> for TakeSnapshot {
    type Error = WireError;

    fn try_from(take: pb::RequestSnapshotRequest) -> Result<Self, WireError> {
        Ok(Self {
            job: id(&take.job, "request_snapshot.job")?,
            request: id(&take.request, "request_snapshot.request")?,
            kind: snapshot_kind(take.kind, "request_snapshot.kind")?,
            directory: take.directory,
        })
    }
}

impl From<Result<(), RequestSnapshotError>> for pb::RequestSnapshotResponse {
    fn from(result: Result<(), RequestSnapshotError>) -> Self {
        use pb::request_snapshot_response::{AlreadyEnded, Done, Result as Answer};
        let answer = match result {
            Ok(()) => Answer::Done(Done {}),
            Err(RequestSnapshotError::UnknownJob { job }) => Answer::UnknownJob(bytes(job.as_bytes())),
            Err(RequestSnapshotError::AlreadyEnded { job, status }) => {
                let status = pb::JobStatus::from(status).into();
                Answer::AlreadyEnded(AlreadyEnded { job: bytes(job.as_bytes()), status })
            }
            Err(RequestSnapshotError::NoDirectory { job }) => Answer::NoDirectory(bytes(job.as_bytes())),
            Err(RequestSnapshotError::InvalidDirectory { reason }) => Answer::InvalidDirectory(reason),
            Err(RequestSnapshotError::TooMany { job }) => Answer::TooMany(bytes(job.as_bytes())),
            Err(RequestSnapshotError::Unavailable(error)) => Answer::Unavailable(error.into()),
        };
        Self { result: Some(answer) }
    }
}

impl TryFrom<pb::RequestSnapshotResponse> for Result<(), RequestSnapshotError> {
    type Error = WireError;

    fn try_from(response: pb::RequestSnapshotResponse) -> Result<Self, WireError> {
        use pb::request_snapshot_response::Result as Answer;
        let job = |bytes: &[u8]| id(bytes, "request_snapshot.job");
        let error = match response.result.ok_or(WireError::missing("request_snapshot.result"))? {
            Answer::Done(_) => return Ok(Ok(())),
            Answer::UnknownJob(unknown) => RequestSnapshotError::UnknownJob { job: job(&unknown)? },
            Answer::AlreadyEnded(ended) => RequestSnapshotError::AlreadyEnded {
                job: job(&ended.job)?,
                status: job_status(ended.status, "request_snapshot.status")?,
            },
            Answer::NoDirectory(without) => RequestSnapshotError::NoDirectory { job: job(&without)? },
            Answer::InvalidDirectory(reason) => RequestSnapshotError::InvalidDirectory { reason },
            Answer::TooMany(of) => RequestSnapshotError::TooMany { job: job(&of)? },
            Answer::Unavailable(error) => RequestSnapshotError::Unavailable(error.try_into()?),
        };
        Ok(Err(error))
    }
}

impl From<Result<(), DisposeSavepointError>> for pb::DisposeSavepointResponse {
    fn from(result: Result<(), DisposeSavepointError>) -> Self {
        use pb::dispose_savepoint_response::{Done, Result as Answer};
        let answer = match result {
            Ok(()) => Answer::Done(Done {}),
            Err(DisposeSavepointError::Missing { reason }) => Answer::Missing(reason),
            Err(DisposeSavepointError::Refused { reason }) => Answer::Refused(reason),
            Err(DisposeSavepointError::Unavailable(error)) => Answer::Unavailable(error.into()),
        };
        Self { result: Some(answer) }
    }
}

impl TryFrom<pb::DisposeSavepointResponse> for Result<(), DisposeSavepointError> {
    type Error = WireError;

    fn try_from(response: pb::DisposeSavepointResponse) -> Result<Self, WireError> {
        use pb::dispose_savepoint_response::Result as Answer;
        Ok(match response.result.ok_or(WireError::missing("dispose_savepoint.result"))? {
            Answer::Done(_) => Ok(()),
            Answer::Missing(reason) => Err(DisposeSavepointError::Missing { reason }),
            Answer::Refused(reason) => Err(DisposeSavepointError::Refused { reason }),
            Answer::Unavailable(error) => Err(DisposeSavepointError::Unavailable(error.try_into()?)),
        })
    }
}

impl From<Result<Option<SnapshotOperation>, Unavailable>> for pb::GetSnapshotResponse {
    fn from(result: Result<Option<SnapshotOperation>, Unavailable>) -> Self {
        use pb::get_snapshot_response::{Result as Answer, UnknownSnapshot};
        let answer = match result {
            Ok(Some(operation)) => Answer::Operation(operation.into()),
            Ok(None) => Answer::Unknown(UnknownSnapshot {}),
            Err(error) => Answer::Unavailable(error.into()),
        };
        Self { result: Some(answer) }
    }
}

impl TryFrom<pb::GetSnapshotResponse> for Result<Option<SnapshotOperation>, Unavailable> {
    type Error = WireError;

    fn try_from(response: pb::GetSnapshotResponse) -> Result<Self, WireError> {
        use pb::get_snapshot_response::Result as Answer;
        Ok(match response.result.ok_or(WireError::missing("get_snapshot.result"))? {
            Answer::Operation(operation) => Ok(Some(operation.try_into()?)),
            Answer::Unknown(_) => Ok(None),
            Answer::Unavailable(error) => Err(error.try_into()?),
        })
    }
}

impl From<SnapshotOperation> for pb::SnapshotOperation {
    fn from(operation: SnapshotOperation) -> Self {
        use pb::snapshot_operation::{Completed, Progress, Status};
        let status = match operation.status {
            SnapshotStatus::InProgress(SnapshotProgress { checkpoint, subtasks, acknowledged, bytes }) => {
                let checkpoint = checkpoint.map_or(0, |checkpoint| checkpoint.0);
                Status::InProgress(Progress { checkpoint, subtasks, acknowledged, bytes })
            }
            SnapshotStatus::Completed { checkpoint, location } => {
                Status::Completed(Completed { checkpoint: checkpoint.0, location })
            }
            SnapshotStatus::Failed { reason } => Status::Failed(reason),
        };
        Self { kind: pb::SnapshotKind::from(operation.kind).into(), status: Some(status) }
    }
}

impl TryFrom<pb::SnapshotOperation> for SnapshotOperation {
    type Error = WireError;

    fn try_from(operation: pb::SnapshotOperation) -> Result<Self, WireError> {
        use pb::snapshot_operation::{Completed, Progress, Status};
        let status = match operation.status.ok_or(WireError::missing("get_snapshot.status"))? {
            Status::InProgress(Progress { checkpoint, subtasks, acknowledged, bytes }) => {
                let checkpoint = Some(checkpoint).filter(|number| *number > 0).map(CheckpointId);
                SnapshotStatus::InProgress(SnapshotProgress { checkpoint, subtasks, acknowledged, bytes })
            }
            Status::Completed(Completed { checkpoint, location }) => {
                SnapshotStatus::Completed { checkpoint: CheckpointId(checkpoint), location }
            }
            Status::Failed(reason) => SnapshotStatus::Failed { reason },
        };
        Ok(Self { kind: snapshot_kind(operation.kind, "get_snapshot.kind")?, status })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: JobId = JobId::from_bytes([1; 16]);

    #[test]
    fn wishes_come_back_as_they_were() {
        for kind in [
            SnapshotKind::Checkpoint,
            SnapshotKind::FullCheckpoint,
            SnapshotKind::Savepoint,
            SnapshotKind::Suspend { drain: false },
            SnapshotKind::Suspend { drain: true },
        ] {
            for directory in [None, Some("/s".to_owned())] {
                let take = TakeSnapshot { job: JOB, request: RequestId::from_bytes([2; 16]), kind, directory };
                let wire = pb::RequestSnapshotRequest::from(take.clone());
                assert_eq!(TakeSnapshot::try_from(wire), Ok(take));
            }
        }
        let error = TakeSnapshot::try_from(pb::RequestSnapshotRequest::default()).unwrap_err();
        assert_eq!(error.field, "request_snapshot.job");
    }

    #[test]
    fn answers_come_back_as_they_were() {
        let text = || "why".to_owned();
        for answer in [
            Ok(()),
            Err(RequestSnapshotError::UnknownJob { job: JOB }),
            Err(RequestSnapshotError::AlreadyEnded { job: JOB, status: JobStatus::Failed }),
            Err(RequestSnapshotError::NoDirectory { job: JOB }),
            Err(RequestSnapshotError::InvalidDirectory { reason: text() }),
            Err(RequestSnapshotError::TooMany { job: JOB }),
            Err(Unavailable::Store { reason: text() }.into()),
        ] {
            let wire = pb::RequestSnapshotResponse::from(answer.clone());
            assert_eq!(Result::try_from(wire), Ok(answer));
        }
        assert!(Result::<(), _>::try_from(pb::RequestSnapshotResponse::default()).is_err());
    }

    #[test]
    fn answers_to_disposals_come_back_as_they_were() {
        let reason = || "why".to_owned();
        for answer in [
            Ok(()),
            Err(DisposeSavepointError::Missing { reason: reason() }),
            Err(DisposeSavepointError::Refused { reason: reason() }),
            Err(Unavailable::Store { reason: reason() }.into()),
        ] {
            let wire = pb::DisposeSavepointResponse::from(answer.clone());
            assert_eq!(Result::try_from(wire), Ok(answer));
        }
    }

    #[test]
    fn operations_come_back_as_they_were() {
        let (checkpoint, kind) = (CheckpointId(7), SnapshotKind::Savepoint);
        let progress = |checkpoint| SnapshotProgress { checkpoint, subtasks: 8, acknowledged: 3, bytes: 99 };
        for status in [
            SnapshotStatus::InProgress(progress(None)),
            SnapshotStatus::InProgress(progress(Some(checkpoint))),
            SnapshotStatus::Completed { checkpoint, location: "/s".to_owned() },
            SnapshotStatus::Failed { reason: "why".to_owned() },
        ] {
            let answer = Ok(Some(SnapshotOperation { kind, status }));
            let wire = pb::GetSnapshotResponse::from(answer.clone());
            assert_eq!(Result::try_from(wire), Ok(answer));
        }
        for answer in [Ok(None), Err(Unavailable::Store { reason: "why".to_owned() })] {
            let wire = pb::GetSnapshotResponse::from(answer.clone());
            assert_eq!(Result::try_from(wire), Ok(answer));
        }
    }
}
