//! What a checkpoint consists of, and what a task is given back from it.
//!
//! A checkpoint is a cut through a running job: the state of each subtask at the barrier of that number. Its big parts are files;
//! what says which they are is [`CheckpointMetadata`]. A checkpoint exists when its entry is committed, and not before.

use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use crate::id::hex_id;
use crate::{
    CheckpointId, JobId, KeyGroupRange, Location, OperatorId, OperatorInfo, ParseIdError, VertexId, error_chain,
};

/// Why a snapshot is taken, and what follows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotKind {
    /// By the system, for recovery; replaced by later ones.
    Checkpoint,
    /// Asked for, and owned by who asked.
    Savepoint,
    /// A savepoint after which the job ends. With `drain`, its input is taken for ended before it.
    Suspend {
        /// Whether the sources end first.
        drain: bool,
    },
    /// A checkpoint that builds on no file of an earlier one.
    FullCheckpoint,
}

impl SnapshotKind {
    /// Whether it belongs to the user: it has a directory of its own, and the system never deletes it.
    pub const fn is_savepoint(self) -> bool {
        !matches!(self, Self::Checkpoint | Self::FullCheckpoint)
    }

    /// Whether a job may go on from it by itself, and its sinks commit with it. A savepoint that does not stop its job is a copy for
    /// the user.
    pub const fn is_recovery_point(self) -> bool {
        !matches!(self, Self::Savepoint)
    }

    /// Whether the job ends with it.
    pub const fn ends_job(self) -> bool {
        matches!(self, Self::Suspend { .. })
    }
}

/// Who owns the files that a job is started from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimMode {
    /// The user: they stay.
    #[default]
    NoClaim,
    /// The job: they are deleted like one of its own checkpoints, when enough newer ones are complete or it ends.
    Claim,
}

impl fmt::Display for ClaimMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoClaim => "NO_CLAIM",
            Self::Claim => "CLAIM",
        })
    }
}

impl FromStr for ClaimMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_ascii_uppercase().as_str() {
            "NO_CLAIM" => Ok(Self::NoClaim),
            "CLAIM" => Ok(Self::Claim),
            _ => Err(format!("`{text}` is not a valid claim mode; expected NO_CLAIM or CLAIM")),
        }
    }
}

/// What a job is to be started from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSettings {
    /// Directory of a savepoint or of a checkpoint that was kept: an absolute path or a URI.
    pub path: String,
    /// Whether state of operators that the job does not have is left out; it is refused else.
    pub allow_non_restored: bool,
    /// Who owns the files from then on.
    pub claim: ClaimMode,
}

/// What the name of the file begins with by which a cluster marks the directory of a job's checkpoints as its own. A leader leaves it there before
/// anybody is told to write.
pub const CLUSTER_MARK: &str = "cluster-";

/// Directory of the files that several checkpoints of a job may name, beside those of the checkpoints.
pub const SHARED_DIRECTORY: &str = "shared";

hex_id!(
    /// SHA-256 of a file's bytes, by which the cluster's store knows it.
    FileDigest, 32, "file digest"
);

/// A file with the state of one subtask, or of what has changed in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct StateFile {
    /// Name, in the checkpoint's directory or in that of the shared files.
    pub name: String,
    /// Whether other checkpoints of the job may name it, too: it lies in [`SHARED_DIRECTORY`] and is deleted with the last of them.
    #[serde(default)]
    pub shared: bool,
    /// Length.
    pub bytes: u64,
    /// CRC-32 of the whole file.
    pub crc: u32,
    /// Key groups that may be in it; none for state that belongs to no key.
    pub key_groups: Option<KeyGroupRange>,
    /// SHA-256 of the file of the cluster's store that has its bytes: itself, or its pack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<FileDigest>,
    /// The whole file, if it is so small that the cluster keeps it in the metadata of its checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "hex")]
    pub inline: Option<Vec<u8>>,
    /// Its position, if `digest` is that of a pack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packed: Option<Packed>,
}

/// The position of a state file in a pack: a file of the cluster's store that is a concatenation of small ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed {
    /// SHA-256 of the state file alone.
    pub digest: FileDigest,
    /// Where it starts in the pack.
    pub offset: u64,
    /// Length of the pack.
    #[serde(rename = "bytes")]
    pub pack_bytes: u64,
}

/// In JSON, `digest` and `bytes` both describe the pack, and those in `packed` the member. Releases that know no packs thus back up,
/// repair and retain the right files.
impl Serialize for StateFile {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(&self.clone().swap_lengths(), serializer)
    }
}

impl<'de> Deserialize<'de> for StateFile {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer).map(Self::swap_lengths)
    }
}

/// Bytes as hexadecimal digits, which take half the room of a list of numbers in JSON.
mod hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &Option<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        bytes.as_deref().map(crate::hex).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<u8>>, D::Error> {
        let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(None) };
        let byte = |pair: &[u8]| {
            let [high, low] = pair else { return None };
            u8::try_from(char::from(*high).to_digit(16)? << 4 | char::from(*low).to_digit(16)?).ok()
        };
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(byte).collect();
        bytes.map(Some).ok_or_else(|| {
            D::Error::custom("the content of a state file embedded in the checkpoint metadata is not valid hexadecimal")
        })
    }
}

impl StateFile {
    /// What sets the name of a run apart from that of any other file in a checkpoint.
    pub const RUN: &str = "-run";

    /// A file that is not in the cluster's store.
    pub fn new(name: String, shared: bool, bytes: u64, crc: u32, key_groups: Option<KeyGroupRange>) -> Self {
        Self { name, shared, bytes, crc, key_groups, digest: None, inline: None, packed: None }
    }

    /// The name of a file that `owner` writes for a checkpoint.
    pub fn name_of(owner: &str, checkpoint: CheckpointId) -> String {
        format!("{owner}-{checkpoint}.state")
    }

    /// The checkpoint in a name from [`name_of`](Self::name_of).
    pub fn checkpoint_of(name: &str) -> Option<CheckpointId> {
        name.strip_suffix(".state")?.rsplit_once('-')?.1.parse().ok().map(CheckpointId)
    }

    /// Whether it is a run: a file of state on disk, which a task reads in blocks.
    pub fn is_run(&self) -> bool {
        self.name.contains(Self::RUN)
    }

    fn swap_lengths(mut self) -> Self {
        if let Some(packed) = &mut self.packed {
            std::mem::swap(&mut self.bytes, &mut packed.pack_bytes);
        }
        self
    }

    /// SHA-256 of its own bytes, if it is in the cluster's store. JobManagers serve it by this digest, packed or not.
    pub fn content_digest(&self) -> Option<FileDigest> {
        self.packed.map(|packed| packed.digest).or(self.digest)
    }

    /// Where the file is, when this is the directory of its checkpoint. The cluster has all its files in one place, by their digest.
    pub fn location(&self, checkpoint: &Location) -> Location {
        match self.content_digest() {
            Some(digest) if checkpoint.is_cluster() => Location::cluster().join(digest),
            _ if self.shared => checkpoint.parent().join(SHARED_DIRECTORY).join(&self.name),
            _ => checkpoint.join(&self.name),
        }
    }
}

/// State of one operator of one subtask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorSnapshot {
    /// Whose.
    pub operator: OperatorId,
    /// Files with its keyed state, each on top of those before it. One, unless checkpoints are incremental.
    pub keyed: Vec<StateFile>,
    /// Elements that a later run of another parallelism may spread over its subtasks: splits with their positions, transactions.
    pub list: Vec<Vec<u8>>,
    /// Elements of which every subtask of a later run gets those of all.
    #[serde(default)]
    pub union_list: Vec<Vec<u8>>,
    /// What all subtasks have alike: each of a later run gets that of one.
    #[serde(default)]
    pub broadcast: Option<Vec<u8>>,
}

/// State of one subtask, and what it took to write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSnapshot {
    /// State of the operators of its chain that have any.
    pub operators: Vec<OperatorSnapshot>,
    /// Whether its input had ended: restored from this it has nothing to do.
    pub finished: bool,
    /// Bytes that were written for it.
    pub bytes: u64,
    /// Time the task itself stood still for it, in microseconds.
    pub sync_us: u64,
    /// Time the rest took beside the task, in milliseconds.
    pub async_ms: u64,
    /// Time from its first barrier to its last, in microseconds.
    pub align_us: u64,
}

/// Why a subtask has no part in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Declined {
    /// Its state could not be taken or written; the reason is for people.
    Failed(String),
    /// No leader was in reach while it waited for barriers, so it waited no longer.
    Leaderless,
    /// The next checkpoint can succeed. The leader triggers it at once, and counts no failure.
    Retry(RetryCause),
}

/// Why a subtask asks for another checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RetryCause {
    /// The job takes no checkpoint until its backfill ends.
    #[error("the backfill is still reading its input")]
    BackfillInProgress,
    /// The snapshot needs the bytes of a run that a lazy restore has not downloaded yet.
    #[error("the restored state is still being downloaded")]
    RestoreInProgress,
    /// The snapshot references the file at this path, which no longer exists.
    #[error("the checkpoint file {0} was deleted externally; the next checkpoint is a full one")]
    FileDeleted(String),
    /// A run is damaged as described, and the next snapshot replaces it from memory.
    #[error("{0}")]
    FileDamaged(String),
    /// Another process has reported one of these causes, of which the wire has only the text.
    #[error("{0}")]
    Reported(String),
}

impl From<io::Error> for Declined {
    fn from(error: io::Error) -> Self {
        Self::Failed(error_chain(&error))
    }
}

impl fmt::Display for Declined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(reason) => f.write_str(reason),
            Self::Retry(cause) => cause.fmt(f),
            Self::Leaderless => {
                f.write_str("no leader was reachable among the JobManagers while the task waited for barriers")
            }
        }
    }
}

/// What is known of the output that a checkpoint has, and that sinks make visible only when the checkpoint is complete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreparedOutput {
    /// Its job commits the output, or whoever goes on from the checkpoint.
    #[default]
    Promised,
    /// All of it is committed: the job was stopped with this savepoint, and has finished.
    Committed,
    /// Perhaps nobody has committed it. Released versions took savepoints beside the checkpoints of a job: the job committed the
    /// output later, or it went back behind the savepoint and dropped the output.
    Doubtful,
}

/// The next step for a job that cannot restore because a file of its checkpoint does not exist.
pub const MISSING_STATE_HINT: &str = "if the file is lost, the job cannot resume from this checkpoint: cancel it and \
    submit it again from a savepoint (`perennial run -s PATH`) or without state, or restore a backup that has the file \
    (`perennial backup restore`)";

/// What a job was started from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOrigin {
    /// The job that the savepoint or checkpoint is of, where the leader says it.
    pub job: Option<JobId>,
    /// What is known of its output.
    pub output: PreparedOutput,
    /// Directory of the newest checkpoint or savepoint that is known of that job, if it is a later one.
    pub newer: Option<String>,
}

/// What a subtask begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRestore {
    /// The checkpoint it is from.
    pub checkpoint: CheckpointId,
    /// Whether that is a savepoint that did not stop its job.
    pub job_went_on: bool,
    /// What the job was started from, if this is it. None when the job has a checkpoint of its own, or a released leader does not say it.
    pub origin: Option<JobOrigin>,
    /// State of the operators of its chain.
    pub operators: Vec<OperatorRestore>,
    /// Whether its input had ended.
    pub finished: bool,
}

/// What an operator of a subtask begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorRestore {
    /// Whose.
    pub operator: OperatorId,
    /// The operator as the checkpoint knows it, if it does: its keyed state lies under that id.
    pub taken: Option<OperatorInfo>,
    /// Files with keyed state, each with its absolute location. Several after a change of the parallelism, one subtask after the
    /// other, and several of each when checkpoints are incremental.
    pub keyed: Vec<(Location, StateFile)>,
    /// Its share of the elements.
    pub list: Vec<Vec<u8>>,
    /// Elements of all subtasks that each is to have.
    pub union_list: Arc<[Vec<u8>]>,
    /// What all subtasks have alike.
    pub broadcast: Option<Arc<[u8]>>,
}

/// A whole checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointMetadata {
    /// Whose.
    pub job: JobId,
    /// Its number.
    pub checkpoint: CheckpointId,
    /// What for.
    pub kind: SnapshotKind,
    /// When it was complete, in milliseconds since 1970 by the leader's clock.
    pub at_ms: u64,
    /// The vertices of the job.
    pub vertices: Vec<VertexSnapshot>,
    /// How many there were before it.
    #[serde(default)]
    pub counts: CheckpointCounts,
    /// What is known of its output, if somebody has noted it; see [`prepared_output`](Self::prepared_output).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<PreparedOutput>,
}

impl CheckpointMetadata {
    /// The keyed state files of all operators. Operators of one subtask repeat the files that they share.
    pub fn files(&self) -> impl Iterator<Item = &StateFile> {
        let subtasks = self.vertices.iter().flat_map(|vertex| &vertex.subtasks);
        subtasks.flat_map(|subtask| &subtask.operators).flat_map(|operator| &operator.keyed)
    }

    /// Like [`files`](Self::files), but mutable.
    pub fn files_mut(&mut self) -> impl Iterator<Item = &mut StateFile> {
        let subtasks = self.vertices.iter_mut().flat_map(|vertex| &mut vertex.subtasks);
        subtasks.flat_map(|subtask| &mut subtask.operators).flat_map(|operator| &mut operator.keyed)
    }

    /// What is known of its output. A savepoint that does not say it was taken beside the checkpoints of its job.
    pub fn prepared_output(&self) -> PreparedOutput {
        let unknown = if self.kind.is_recovery_point() { PreparedOutput::Promised } else { PreparedOutput::Doubtful };
        self.output.unwrap_or(unknown)
    }
}

/// How a job's checkpoints have fared: with this in each of them the next leader counts on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointCounts {
    /// Those that were completed, savepoints included.
    pub completed: u64,
    /// Those that came to nothing.
    pub failed: u64,
    /// How often the job was started from one.
    pub restored: u64,
}

/// The subtasks of one vertex in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VertexSnapshot {
    /// Which.
    pub vertex: VertexId,
    /// Its name, for people.
    #[serde(default)]
    pub name: String,
    /// Its chain, those without state included.
    #[serde(default)]
    pub operators: Vec<OperatorInfo>,
    /// Number of key groups of the job; the same at every restore.
    pub max_parallelism: u32,
    /// One per subtask, in order.
    pub subtasks: Vec<TaskSnapshot>,
}
