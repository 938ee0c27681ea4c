//! The vocabulary of Perennial: ids, epochs, key groups, job graphs, states, options.
//!
//! Plain data and pure functions. Nothing here is async, opens a socket or reads a clock. A type lives here once a
//! second crate needs it; until then it lives beside the interface that uses it.
//!
//! Start with [`JobGraph`] (what a user asks for), [`JobStatus`] and [`ExecutionState`] (where it stands) and
//! [`Fence`] (who may command it).

mod address;
mod attached;
mod calendar;
mod cause;
mod certificate_end;
mod checkpoint;
mod checkpoint_statistics;
pub mod config;
pub mod deployment;
mod directory;
mod error_chain;
mod exception;
mod fence;
pub mod frozen_text;
#[doc(hidden)]
pub mod heap;
mod hex;
mod id;
mod job_graph;
mod key_group;
pub mod layout;
mod location;
mod lock;
mod manifest;
pub mod metrics;
pub mod pages;
#[doc(hidden)]
pub mod planted;
#[doc(hidden)]
pub mod private;
mod record;
mod replication_slot;
mod rescale;
mod snapshot_request;
#[doc(hidden)]
pub mod sql_catalog;
#[doc(hidden)]
pub mod sql_result;
mod state_times;
mod status;
mod take_over;
#[doc(hidden)]
pub mod terminal;
mod text;
mod units;
mod upload;
mod warning;

pub use address::{first_page, with_port};
pub use attached::{
    ATTACHMENTS_HEADER_BYTES, ATTACHMENTS_MAGIC, AttachedFile, SplitArtifact, attach_files, attached_files,
    attached_files_directory, attachments_header, extract_attached_files, split_offset,
};
pub use calendar::{civil, days_from_civil, utc};
pub use cause::{CheckpointCause, WaitCause};
pub use certificate_end::CertificateEnd;
pub use checkpoint::{
    CLUSTER_MARK, CheckpointCounts, CheckpointMetadata, ClaimMode, Declined, FileDigest, JobOrigin, MISSING_STATE_HINT,
    OperatorRestore, OperatorSnapshot, Packed, PreparedOutput, RestoreSettings, RetryCause, SHARED_DIRECTORY,
    SnapshotKind, StateFile, TaskRestore, TaskSnapshot, VertexSnapshot,
};
pub use checkpoint_statistics::{
    CheckpointProgress, CheckpointStatistics, CheckpointStats, RestoredCheckpoint, SubtaskCheckpoint, VertexCheckpoint,
};
pub use config::{ConfigOption, Configuration};
pub use directory::sync_directory;
pub use error_chain::error_chain;
pub use exception::{ExceptionEntry, ExceptionKind, FailedTask, JobException, JobExceptions, RestartMemory};
pub use fence::{Fence, LeaderEpoch};
pub use hex::hex;
pub use id::{
    AllocationId, ArtifactDigest, CheckpointId, ClusterId, ExecutionAttemptId, Incarnation, JobId, JobManagerId,
    OperatorId, ParseIdError, RequestId, SlotIndex, TaskManagerId, VertexId,
};
pub use job_graph::{DEFAULT_SLOT_SHARING_GROUP, JobEdge, JobGraph, JobVertex, OperatorInfo, ShipStrategy};
pub use key_group::{KeyGroup, KeyGroupRange, MaxParallelism, key_group, murmur, subtask_of};
pub use location::{Location, bucket_and_key, local_path};
#[doc(hidden)]
pub use lock::lock;
pub use manifest::{
    ARTIFACT_PROTOCOL, ArtifactManifest, MANIFEST_MAGIC, OLDEST_JOB, OLDEST_PEER, PlanRequest, ProtocolRange,
    RUN_VERSION,
};
pub use metrics::{
    BadRecordCounts, MetricValue, NamedMetrics, OperatorMetrics, ProcessMetrics, TaskCounts, TaskMetrics,
};
#[cfg(feature = "serde")]
pub use record::Serde;
pub use record::{DecodeError, Key, Record};

#[doc(hidden)]
pub use record::{add_fixed, combine, fixed_or_zero};
pub use replication_slot::ReplicationSlot;
pub use rescale::{Parallelism, ParallelismError, Rescale, RescaleMove, RescaleStep, VertexParallelism};
pub use snapshot_request::SnapshotRequest;
pub use state_times::StateTimes;
pub use status::{ExecutionState, JobStatus};
pub use take_over::{ElectionCause, TakeOver};
pub use text::{CsvField, TextRecord, spelling};
pub use units::{ByteSize, ParseUnitError, format_duration, parse_duration};
pub use upload::Upload;
pub use warning::{Warning, WarningKind};
