//! Which files the log needs, as far as this member has applied it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use perennial_types::{CheckpointId, CheckpointMetadata, FileDigest, JobId, JobStatus, Location};

use super::{Artifact, BlobHandle, CompletedCheckpoint, Log, ReadError, stored_files};

/// Files by digest, with their length where that is known.
pub(super) type Named = BTreeMap<FileDigest, Option<u64>>;

/// What is needed now.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    /// The files of completed checkpoints and the artifacts, with their lengths where those are known.
    pub(super) named: Named,
    pub(super) artifacts: BTreeSet<FileDigest>,
    /// Numbers of the oldest checkpoint in flight, if there is any, and of the newest that was ever seen.
    pub(super) oldest: Option<u64>,
    pub(super) newest: u64,
    /// Checkpoints whose files are not known. Any file may be one of theirs, so nothing is deleted while there is one.
    pub(super) unreadable: Vec<Unreadable>,
}

impl Wanted {
    /// What keeps files from being deleted, as a message.
    pub(super) fn obstacles(&self) -> String {
        let reasons: Vec<String> = self.unreadable.iter().map(ToString::to_string).collect();
        format!("{}; if the metadata is permanently lost, dispose of that savepoint or checkpoint", reasons.join("; "))
    }
}

/// A checkpoint whose metadata cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("the metadata of checkpoint {checkpoint} of job {job} cannot be read: {reason}")]
pub(super) struct Unreadable {
    pub(super) job: JobId,
    pub(super) checkpoint: CheckpointId,
    /// The file with the metadata, if it is too large for the log.
    pub(super) file: Option<FileDigest>,
    pub(super) reason: String,
}

/// By checkpoint the files it names, and the checksum of the metadata that says so.
type Read = BTreeMap<(JobId, CheckpointId), (u32, Arc<Named>)>;

/// Reads what is needed, and remembers what it has read.
#[derive(Debug, Default)]
pub(super) struct Reader {
    read: Read,
    /// Checkpoints in flight, with numbers in the order in which they were seen.
    in_flight: BTreeMap<(JobId, CheckpointId), u64>,
    newest: u64,
}

impl Reader {
    /// What is needed now, as far as that is known.
    pub(super) async fn look(&mut self, log: &dyn Log, store: &BlobHandle) -> Result<Wanted, ReadError> {
        let (mut wanted, mut read, mut in_flight) = (Wanted::default(), BTreeMap::new(), BTreeMap::new());
        let mut jobs = log.jobs()?;
        let mut seen = BTreeSet::from_iter(jobs.iter().map(|(job, _)| *job));
        while let Some((job, status)) = jobs.pop() {
            // In this order: a checkpoint that is completed between both is found twice, and not at all in the other order.
            let head = log.checkpoint_head(job)?;
            let restored = head.as_ref().and_then(|head| head.restored);
            for reserved in head.into_iter().flat_map(|head| head.in_flight) {
                let key = (job, reserved);
                let number = self.in_flight.get(&key).copied().unwrap_or_else(|| {
                    self.newest += 1;
                    self.newest
                });
                in_flight.insert(key, number);
            }
            let mut checkpoints = log.checkpoints(job)?;
            drop_outgrown(job, status, restored, &mut checkpoints);
            for completed in checkpoints {
                self.add(&mut wanted, &mut read, job, completed, store).await;
                // Heartbeats share this thread, and the number of retained checkpoints has no limit.
                tokio::task::yield_now().await;
            }
            // Meanwhile, a job may have started from a savepoint that was disposed of before it was read here.
            if jobs.is_empty() {
                jobs.extend(log.jobs()?.into_iter().filter(|(job, _)| seen.insert(*job)));
            }
        }
        for Artifact { file, .. } in log.artifacts()? {
            wanted.named.insert(file.digest, Some(file.bytes));
            wanted.artifacts.insert(file.digest);
        }
        (self.read, self.in_flight) = (read, in_flight);
        Ok(Wanted { oldest: self.in_flight.values().min().copied(), newest: self.newest, ..wanted })
    }

    /// Adds what one checkpoint needs.
    async fn add(
        &self,
        wanted: &mut Wanted,
        read: &mut Read,
        job: JobId,
        completed: CompletedCheckpoint,
        store: &BlobHandle,
    ) {
        let (key, crc) = ((job, completed.id), completed.metadata_crc);
        let files = match self.read.get(&key).filter(|(known, _)| *known == crc) {
            Some((_, files)) => Ok(Arc::clone(files)),
            None => files(job, completed, store).await.map(Arc::new),
        };
        match files {
            Ok(files) => {
                wanted.named.extend(files.iter());
                read.insert(key, (crc, files));
            }
            Err(unreadable) => {
                // So that the leader counts it as lost.
                wanted.named.extend(unreadable.file.map(|file| (file, None)));
                wanted.unreadable.push(unreadable);
            }
        }
    }
}

/// Takes out the savepoint that a job was started from, once the job cannot go back to it. The job that took the savepoint keeps
/// its files until it is disposed of.
pub fn drop_outgrown(
    job: JobId,
    status: JobStatus,
    restored: Option<CheckpointId>,
    checkpoints: &mut Vec<CompletedCheckpoint>,
) {
    let Some(restored) = restored else { return };
    let has_own = checkpoints.iter().any(|own| own.id > restored && !own.kind.is_savepoint());
    if !has_own && !status.is_globally_terminal() {
        return;
    }
    // A location with a digest can be restored without the entry of another job, as that of an imported savepoint is.
    let is_of_another_job = |location: &Location| {
        location.cluster_job().is_some_and(|owner| owner != job) && location.metadata_blob().is_none()
    };
    checkpoints.retain(|it| !(it.id == restored && it.kind.is_savepoint() && is_of_another_job(&it.location)));
}

/// The files of the store that a checkpoint names, its metadata included if that is one.
async fn files(job: JobId, completed: CompletedCheckpoint, store: &BlobHandle) -> Result<Named, Unreadable> {
    let file = completed.location.metadata_blob();
    let unreadable = |reason: String| Unreadable { job, checkpoint: completed.id, file, reason };
    let encoded = match (completed.inline, file) {
        (Some(inline), _) => inline,
        (None, Some(file)) => store.read_whole(file).await.map_err(unreadable)?,
        (None, None) if completed.location.is_cluster() => {
            return Err(unreadable("the checkpoint's location is not recorded".to_owned()));
        }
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
    use std::time::Duration;

    use perennial_types::SnapshotKind;
    use tokio::sync::watch;

    use super::super::tests::{Group, blob};
    use super::*;
    use crate::CheckpointHead;

    const JOB: JobId = JobId::from_bytes([7; 16]);

    fn completed(location: String, inline: Option<Vec<u8>>) -> CompletedCheckpoint {
        let (id, kind) = (CheckpointId(42), SnapshotKind::Checkpoint);
        CompletedCheckpoint { id, kind, location: location.into(), metadata_crc: 0, inline }
    }

    /// The metadata of a checkpoint with one file, which has this digest.
    fn metadata(digest: Option<FileDigest>) -> Vec<u8> {
        super::super::tests::metadata(CheckpointId(42), [(digest, 5)])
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

    /// Right after the jobs were first listed, a job starts from a savepoint of `JOB`, which is then disposed of.
    struct Upgrading(watch::Sender<u64>);

    impl Log for Upgrading {
        fn applied(&self) -> watch::Receiver<u64> {
            self.0.subscribe()
        }

        fn artifacts(&self) -> Result<Vec<crate::Artifact>, ReadError> {
            Ok(Vec::new())
        }

        fn is_upgraded(&self) -> bool {
            true
        }

        fn staleness(&self) -> Option<Duration> {
            None
        }

        fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError> {
            let successor = (self.0.send_replace(1) == 1).then_some((JobId::from_bytes([8; 16]), JobStatus::Running));
            Ok([(JOB, JobStatus::Finished)].into_iter().chain(successor).collect())
        }

        fn checkpoint_head(&self, _: JobId) -> Result<Option<CheckpointHead>, ReadError> {
            Ok(None)
        }

        fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
            let savepoint =
                completed(format!("cluster:/{JOB}/savepoint-1"), Some(metadata(Some(blob(b"state").digest))));
            Ok(Vec::from_iter((job != JOB).then_some(savepoint)))
        }
    }

    #[tokio::test]
    async fn a_job_that_starts_while_the_log_is_read_keeps_its_savepoint() {
        let group = Group::start(1, &[]).await;
        let wanted = Reader::default().look(&Upgrading(watch::Sender::new(0)), &group.handles[0]).await.unwrap();
        assert!(wanted.named.contains_key(&blob(b"state").digest));
    }

    #[test]
    fn a_job_needs_the_savepoint_it_started_from_until_it_has_a_checkpoint_or_has_ended() {
        use JobStatus::{Canceled, Restarting, Running};
        use SnapshotKind::{Checkpoint, Savepoint};
        let of_another = format!("cluster:/{}/savepoint-1", JobId::from_bytes([8; 16]));
        let imported = format!("{of_another}@{}", blob(b"metadata").digest);
        // (where it started from, as what, its own snapshot, status, whether the start is needed)
        for (location, kind, own, status, is_needed) in [
            (&of_another, Savepoint, None, Running, true),
            (&of_another, Savepoint, None, Restarting, true),
            (&of_another, Savepoint, Some(Savepoint), Running, true),
            (&of_another, Savepoint, Some(Checkpoint), Running, false),
            (&of_another, Savepoint, None, Canceled, false),
            (&of_another, Checkpoint, Some(Checkpoint), Running, true),
            (&imported, Savepoint, Some(Checkpoint), Canceled, true),
        ] {
            let start = CompletedCheckpoint { kind, ..completed(location.clone(), None) };
            let own_location = format!("cluster:/{JOB}/chk-43");
            let own =
                own.map(|kind| CompletedCheckpoint { id: CheckpointId(43), kind, ..completed(own_location, None) });
            let mut checkpoints: Vec<_> = [start.clone()].into_iter().chain(own.clone()).collect();
            drop_outgrown(JOB, status, Some(start.id), &mut checkpoints);
            let expected: Vec<_> = is_needed.then_some(start).into_iter().chain(own).collect();
            assert_eq!(checkpoints, expected, "{status:?}");
        }
    }

    #[tokio::test]
    async fn lost_metadata_hides_no_other_checkpoint_and_lets_nothing_be_deleted() {
        let group = Group::start(1, &[]).await;
        let (state, unknown) = (group.put(1, b"state").await.unwrap(), group.put(1, b"whose?").await.unwrap());
        let lost = blob(b"metadata").digest;
        let checkpoints = [
            completed(format!("cluster:/{JOB}/chk-42@{lost}"), None),
            completed(format!("cluster:/{JOB}/chk-42"), Some(metadata(Some(state.digest)))),
        ];
        let mut wanted = Wanted::default();
        for completed in checkpoints {
            Reader::default().add(&mut wanted, &mut Read::new(), JOB, completed, &group.handles[0]).await;
        }
        assert_eq!(wanted.named, Named::from([(lost, None), (state.digest, Some(5))]));
        group.handles[0].store.sweep(&wanted, tokio::time::Instant::now());
        assert_eq!(group.holders(unknown), [1]);
    }

    #[tokio::test]
    async fn a_checkpoint_in_a_directory_needs_nothing_and_one_without_metadata_is_unreadable() {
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
