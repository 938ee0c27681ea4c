//! Which files the log needs, as far as this member has applied it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use perennial_meta::{CompletedCheckpoint, ReadError, StateReader};
use perennial_types::{CheckpointId, CheckpointMetadata, FileDigest, JobId};

use super::BlobHandle;
use crate::checkpoints::stored_files;

/// What locations of checkpoints begin with that the cluster keeps.
const CLUSTER: &str = "cluster:";

/// Files by digest, with their length where that is known.
pub(super) type Named = HashMap<FileDigest, Option<u64>>;

/// What is needed now.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    /// What completed checkpoints name, with its length where that is known.
    pub(super) named: Named,
    /// Numbers of the oldest checkpoint in flight, if there is any, and of the newest that was ever seen.
    pub(super) oldest: Option<u64>,
    pub(super) newest: u64,
}

/// Why nothing is known of what is needed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unknown {
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] ReadError),
    /// The metadata of a checkpoint cannot.
    #[error("the metadata of checkpoint {checkpoint} of job {job} cannot be read: {reason}")]
    Metadata {
        /// Whose.
        job: JobId,
        /// Which.
        checkpoint: CheckpointId,
        /// Why.
        reason: String,
    },
}

/// Reads what is needed, and remembers what it has read.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// By checkpoint the files it names, and the checksum of the metadata that says so.
    read: BTreeMap<(JobId, CheckpointId), (u32, Arc<Named>)>,
    /// Checkpoints in flight, with numbers in the order in which they were seen.
    in_flight: BTreeMap<(JobId, CheckpointId), u64>,
    newest: u64,
}

impl Reader {
    /// What is needed now. Fails if any of it is not known.
    pub(super) async fn look(&mut self, state: &StateReader, store: &BlobHandle) -> Result<Wanted, Unknown> {
        let (mut named, mut read, mut in_flight) = (Named::new(), BTreeMap::new(), BTreeMap::new());
        for job in state.job_heads()? {
            // In this order: a checkpoint that is completed between both is found twice, and not at all in the other order.
            let head = state.checkpoint_head(job.job)?;
            for reserved in head.into_iter().flat_map(|head| head.in_flight) {
                let key = (job.job, reserved.id);
                let number = self.in_flight.get(&key).copied().unwrap_or_else(|| {
                    self.newest += 1;
                    self.newest
                });
                in_flight.insert(key, number);
            }
            for completed in state.checkpoints(job.job)? {
                let (key, crc) = ((job.job, completed.id), completed.metadata_crc);
                let files = match self.read.get(&key).filter(|(known, _)| *known == crc) {
                    Some((_, files)) => Arc::clone(files),
                    None => Arc::new(files(job.job, completed, store).await?),
                };
                named.extend(files.iter());
                read.insert(key, (crc, files));
            }
        }
        (self.read, self.in_flight) = (read, in_flight);
        Ok(Wanted { named, oldest: self.in_flight.values().min().copied(), newest: self.newest })
    }
}

/// The files of the store that a checkpoint names, its metadata included if that is one.
async fn files(job: JobId, completed: CompletedCheckpoint, store: &BlobHandle) -> Result<Named, Unknown> {
    // Metadata that is too large for the log is a file: `cluster:/{job}/chk-42@{digest}`.
    let in_cluster = completed.location.strip_prefix(CLUSTER);
    let file = in_cluster.and_then(|place| place.rsplit_once('@')?.1.parse::<FileDigest>().ok());
    let unreadable = |reason: String| Unknown::Metadata { job, checkpoint: completed.id, reason };
    let encoded = match (completed.inline, file) {
        (Some(inline), _) => inline,
        (None, Some(file)) => store.read_whole(file).await.map_err(unreadable)?,
        (None, None) if in_cluster.is_some() => return Err(unreadable("nothing says where it is".to_owned())),
        // Nothing in a directory names files of the store.
        (None, None) => return Ok(Named::new()),
    };
    let metadata: CheckpointMetadata =
        serde_json::from_slice(&encoded).map_err(|error| unreadable(error.to_string()))?;
    let files = stored_files(&metadata).into_iter().map(|file| (file.digest, Some(file.bytes)));
    Ok(files.chain(file.map(|file| (file, None))).collect())
}

#[cfg(test)]
mod tests {
    use perennial_types::{
        OperatorId, OperatorSnapshot, SnapshotKind, StateFile, TaskSnapshot, VertexId, VertexSnapshot,
    };

    use super::super::tests::{Group, blob};
    use super::*;

    const JOB: JobId = JobId::from_bytes([7; 16]);

    fn completed(location: String, inline: Option<Vec<u8>>) -> CompletedCheckpoint {
        let (id, kind) = (CheckpointId(42), SnapshotKind::Checkpoint);
        CompletedCheckpoint { id, kind, started_ms: 0, at_ms: 0, location, bytes: 0, metadata_crc: 0, inline }
    }

    /// The metadata of a checkpoint with one file, which has this digest.
    fn metadata(digest: Option<FileDigest>) -> Vec<u8> {
        let file =
            StateFile { name: "a".to_owned(), shared: true, bytes: 5, crc: 0, key_groups: None, digest, inline: None };
        let operator = OperatorSnapshot {
            operator: OperatorId::of_uid("a"),
            keyed: vec![file],
            list: Vec::new(),
            union_list: Vec::new(),
            broadcast: None,
        };
        let vertex = VertexSnapshot {
            vertex: VertexId::from_bytes([1; 16]),
            name: String::new(),
            operators: Vec::new(),
            max_parallelism: 1,
            subtasks: vec![TaskSnapshot { operators: vec![operator], ..TaskSnapshot::default() }],
        };
        let metadata = CheckpointMetadata {
            job: JOB,
            checkpoint: CheckpointId(42),
            kind: SnapshotKind::Checkpoint,
            at_ms: 0,
            vertices: vec![vertex],
            counts: Default::default(),
            output: None,
        };
        serde_json::to_vec(&metadata).unwrap()
    }

    #[tokio::test]
    async fn a_checkpoint_needs_its_files_and_its_metadata_if_that_is_one() {
        let group = Group::start(3, &[]).await;
        let (store, state) = (&group.handles[0], blob(b"state").digest);
        let small = completed(format!("cluster:/{JOB}/chk-42"), Some(metadata(Some(state))));
        assert_eq!(files(JOB, small, store).await.unwrap(), Named::from([(state, Some(5))]));

        let encoded: &'static [u8] = metadata(Some(state)).leak();
        let large = completed(format!("cluster:/{JOB}/chk-42@{}", blob(encoded).digest), None);
        let unknown = files(JOB, large.clone(), store).await.unwrap_err();
        assert!(unknown.to_string().contains("checkpoint 42"), "{unknown}");
        let kept = group.put(1, encoded).await.unwrap().digest;
        assert_eq!(files(JOB, large, store).await.unwrap(), Named::from([(state, Some(5)), (kept, None)]));
    }

    #[tokio::test]
    async fn a_checkpoint_in_a_directory_needs_nothing_and_one_of_which_nothing_is_known_stops_all() {
        let group = Group::start(1, &[]).await;
        let directory = |inline| completed("file:///checkpoints/chk-42".to_owned(), inline);
        for found in [directory(None), directory(Some(metadata(None)))] {
            assert_eq!(files(JOB, found, &group.handles[0]).await.unwrap(), Named::new());
        }
        for inline in [None, Some(b"{".to_vec())] {
            let unknown = completed(format!("cluster:/{JOB}/chk-42"), inline);
            assert!(files(JOB, unknown, &group.handles[0]).await.is_err());
        }
    }
}
