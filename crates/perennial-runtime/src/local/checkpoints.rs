//! Where the checkpoints of a job in this process lie, and which of them stay.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use perennial_coordination::checkpoint::{
    self, CheckpointRecord, Coordinator, Snapshot, StoredCheckpoint, Taken, adapt, check_output,
};
use perennial_state::{StateHeader, check_files};
use perennial_storage::{
    EncodedMetadata, MetadataError, RetainedFiles, StorageResolver, copy_as_savepoint, delete_checkpoint,
    read_metadata, record_output, shared_names, write_metadata,
};
use perennial_types::config::{CheckpointingMode, ExternalizedCheckpointRetention, options};
use perennial_types::{
    CLUSTER_MARK, CheckpointId, CheckpointMetadata, ClaimMode, ClusterId, Configuration, JobGraph, JobId, JobOrigin,
    JobStatus, Location, PreparedOutput, SnapshotKind, error_chain,
};

use super::temporary::TemporaryDirectory;

/// Why a job cannot start from a savepoint or checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum CannotRestore {
    /// It is not there, not whole, or not readable here.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The job does not fit it.
    #[error(transparent)]
    Fit(#[from] checkpoint::CannotRestore),
}

/// The checkpoints of one job.
pub(super) struct Checkpoints {
    job: JobId,
    resolver: StorageResolver,
    /// Directory of this job's own. When the job names none, it is a temporary one.
    directory: Option<Location>,
    temporary: Option<TemporaryDirectory>,
    /// Whether the directory is there for the tasks to write.
    is_marked: bool,
    pub(super) mode: CheckpointingMode,
    /// Completed ones that are kept.
    retained: u32,
    externalized: ExternalizedCheckpointRetention,
    /// Oldest first.
    kept: VecDeque<Arc<StoredCheckpoint>>,
    /// What the job was started from, with its number.
    origin: Option<(CheckpointId, JobOrigin)>,
}

impl Checkpoints {
    pub(super) fn new(job: JobId, config: &Configuration, resolver: StorageResolver) -> Self {
        let directory = config.get(&options::CHECKPOINTING_DIR);
        Self {
            job,
            resolver,
            directory: directory.map(|all| absolute(all).join(job)),
            temporary: None,
            is_marked: false,
            mode: config.get(&options::CHECKPOINTING_MODE),
            retained: config.get(&options::CHECKPOINTING_RETAINED).get(),
            externalized: config.get(&options::CHECKPOINTING_EXTERNALIZED),
            kept: VecDeque::new(),
            origin: None,
        }
    }

    /// What a job goes on from when its options name a savepoint or checkpoint; makes its graph fit.
    pub(super) fn restore(
        &mut self,
        config: &Configuration,
        graph: &mut JobGraph,
    ) -> Result<CheckpointRecord, CannotRestore> {
        let Some(path) = config.get(&options::STATE_RECOVERY_PATH) else { return Ok(CheckpointRecord::default()) };
        let location = absolute(path).trimmed();
        let EncodedMetadata { metadata, encoded, crc } = read_metadata(&self.resolver, &location)?;
        let states = check_files(&self.resolver, &location, &metadata)?;
        let keyed: Vec<_> = states.iter().map(StateHeader::written).collect();
        let taken = Taken { metadata: &metadata, keyed: &keyed };
        adapt(&taken, graph, config.get(&options::STATE_RECOVERY_IGNORE_UNCLAIMED))?;
        if !config.get(&options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT) {
            check_output(&taken, graph)?;
        }
        // Checkpoints in a temporary directory go with the job, so they replace nothing.
        let is_claimed =
            self.directory.is_some() && config.get(&options::STATE_RECOVERY_CLAIM_MODE) == ClaimMode::Claim;
        let kind = if is_claimed { SnapshotKind::Checkpoint } else { SnapshotKind::Savepoint };
        let (id, started_ms) = (metadata.checkpoint, metadata.at_ms);
        let origin = JobOrigin { job: Some(metadata.job), output: metadata.prepared_output(), newer: None };
        self.origin = Some((id, origin));
        let restored =
            Arc::new(StoredCheckpoint { id, metadata, kind, started_ms, encoded: encoded.into(), crc, location });
        self.kept.extend(is_claimed.then(|| Arc::clone(&restored)));
        Ok(CheckpointRecord { counter: id.0, completed: Some(restored), ..CheckpointRecord::default() })
    }

    /// What the job was started from, if this is it.
    pub(super) fn origin(&self, restored: &StoredCheckpoint) -> Option<JobOrigin> {
        let (id, origin) = self.origin.as_ref()?;
        (*id == restored.checkpoint()).then(|| origin.clone())
    }

    /// Directory of a checkpoint; a savepoint has one of its own.
    pub(super) fn location(&mut self, checkpoint: CheckpointId, own: Option<String>) -> Result<Location, String> {
        match own {
            Some(own) => Ok(own.into()),
            None => Ok(self.marked().map_err(|error| error_chain(&error))?.checkpoint(checkpoint)),
        }
    }

    pub(super) fn job(&self) -> JobId {
        self.job
    }

    /// Completed ones that are kept, oldest first.
    pub(super) fn kept(&self) -> Vec<Arc<StoredCheckpoint>> {
        self.kept.iter().cloned().collect()
    }

    /// Has those of a job whose cluster has died.
    pub(super) fn take_over(&mut self, kept: Vec<Arc<StoredCheckpoint>>) {
        self.kept = kept.into();
    }

    /// The directory of the job's checkpoints, with the mark that tasks look for before they write.
    fn marked(&mut self) -> io::Result<&Location> {
        let directory = match &mut self.directory {
            Some(directory) => directory,
            none => {
                let temporary = self.temporary.insert(TemporaryDirectory::new()?);
                none.insert(Location::new(temporary.path().to_string_lossy()))
            }
        };
        if !self.is_marked {
            let text = b"the checkpoints beside this file belong to a job that ran in one process\n".to_vec();
            let mark = format!("{CLUSTER_MARK}{}", ClusterId::from_bytes(*self.job.as_bytes()));
            self.resolver.open(directory)?.put(&mark, &mut [text].into_iter())?;
            self.is_marked = true;
        }
        Ok(directory)
    }

    /// Makes the metadata of a checkpoint durable.
    pub(super) fn write(
        &mut self,
        snapshot: Snapshot,
        started_ms: u64,
        at_ms: u64,
        vertices: Vec<perennial_types::VertexSnapshot>,
    ) -> Result<Arc<StoredCheckpoint>, String> {
        let Snapshot { checkpoint, kind, location, .. } = snapshot;
        let location = self.location(checkpoint, location)?;
        let (counts, output) = Default::default();
        let metadata = CheckpointMetadata { job: self.job, checkpoint, kind, at_ms, vertices, counts, output };
        let written = write_metadata(&self.resolver, &location, metadata).map_err(|error| error_chain(&error))?;
        let EncodedMetadata { metadata, encoded, crc } = written;
        let (id, encoded) = (checkpoint, encoded.into());
        Ok(Arc::new(StoredCheckpoint { id, metadata, kind, started_ms, encoded, crc, location }))
    }

    /// Makes a savepoint of a checkpoint.
    pub(super) fn copy(&mut self, savepoint: Snapshot, of: &StoredCheckpoint) -> Result<Arc<StoredCheckpoint>, String> {
        let Snapshot { checkpoint: id, kind, location, .. } = savepoint;
        let location = self.location(id, location)?;
        let copied = copy_as_savepoint(&self.resolver, &of.location, &of.metadata, &location, &|| true);
        let EncodedMetadata { metadata, encoded, crc } = copied.map_err(|error| error_chain(&error))?;
        let (started_ms, encoded) = (of.started_ms, encoded.into());
        Ok(Arc::new(StoredCheckpoint { id, metadata, kind, started_ms, encoded, crc, location }))
    }

    /// A checkpoint counts from now on: those that it replaces are deleted, but for one that a savepoint is made of.
    pub(super) fn completed(&mut self, stored: &Arc<StoredCheckpoint>, coordinator: &Coordinator) {
        if !stored.kind.is_savepoint() {
            self.kept.push_back(Arc::clone(stored));
            let retained = coordinator.retained(stored.checkpoint(), self.retained);
            self.keep(retained as usize, stored.checkpoint());
        }
    }

    /// A savepoint will never be complete: its files are nobody's.
    pub(super) fn aborted(&self, location: &Location) {
        complain(location, delete_checkpoint(&self.resolver, location));
    }

    /// The job has ended like this. Returns the newest checkpoint, if it stays.
    pub(super) fn end(mut self, status: JobStatus) -> Option<Location> {
        let stays = self.temporary.is_none() && self.externalized.keeps(status);
        self.keep(if stays { self.retained as usize } else { 0 }, CheckpointId(u64::MAX));
        self.kept.back().map(|newest| newest.location.clone())
    }

    /// Deletes all but so many checkpoints, and what is left of others up to `newest`.
    fn keep(&mut self, count: usize, newest: CheckpointId) {
        let directory = self.directory.as_ref().filter(|_| self.is_marked);
        while self.kept.len() > count {
            let Some(old) = self.kept.pop_front() else { break };
            if !directory.is_some_and(|directory| directory.contains(&old.location)) {
                // It was claimed.
                complain(&old.location, delete_checkpoint(&self.resolver, &old.location));
            }
        }
        let Some(directory) = directory else { return };
        let checkpoints = self.kept.iter().map(|kept| kept.checkpoint()).collect();
        let shared = self.kept.iter().flat_map(|kept| shared_names(&kept.metadata)).collect();
        let retained = RetainedFiles { checkpoints, shared, newest };
        complain(directory, self.resolver.open(directory).and_then(|storage| retained.delete_orphans(&*storage)));
    }

    /// Notes in the savepoint of a job that was stopped, and has finished, that all its output is committed.
    pub(super) fn note_stop(&self, coordinator: &Coordinator) {
        if let Some(stopped) = coordinator.completed().filter(|newest| newest.kind.ends_job())
            && let Err(error) = record_output(&self.resolver, &stopped.location, PreparedOutput::Committed)
        {
            let (location, error) = (&stopped.location, error_chain(&error));
            eprintln!(
                "cannot record in the savepoint at {location} that the job's sinks have committed their output: \
                {error}"
            );
        }
    }
}

/// Makes a path absolute. If that fails, its storage refuses it.
pub(super) fn absolute(location: String) -> Location {
    let location = Location::new(location);
    location.absolute().unwrap_or(location)
}

/// Files that nobody needs and that cannot be deleted are no reason to stop a job.
fn complain(location: &Location, deleted: io::Result<()>) {
    if let Err(error) = deleted {
        eprintln!("{location} is no longer needed, but could not be deleted: {}", error_chain(&error));
    }
}
