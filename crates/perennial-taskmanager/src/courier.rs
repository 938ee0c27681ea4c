//! Carries checkpoints between the executors here and the JobManagers, who keep them.
//!
//! ```text
//! <dir>/<job>/cluster-<cluster>      the mark that executors look for
//!            /chk-<number>/<name>    as an executor has written it, or as it was fetched for one
//!            /shared/<name>
//!            /offered/<digest>       files of a job that this one may replace
//! <dir>/prefetched.removed/<digest>  runs of subtasks that may move here
//!                         /<digest>.index  the index and filter of such a run
//! ```
//! An executor writes to this directory and no other place. What it says of its snapshot waits until every file that the snapshot names is in the
//! cluster's store, or in the report itself if it is small. The files of the newest checkpoint stay, so that a task which starts here again reads them at once.

mod batch;
mod damage;
mod extract;
mod handover;
mod index_prefetch;
mod local_runs;
mod pack;
mod prefetch;
mod relay;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use perennial_base::{Sha256, boxed, spawn_blocking};
use perennial_rpc::artifact::{ArtifactBytes, CHUNK_BYTES_MAX, PutScope, file_bytes};
use perennial_rpc::blob::{Blob, BlobGateway, BlobPeers, GetBlobError, PutBlobError, TransferPause, persist};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::taskmanager::{CheckpointReport, Deploy};
use perennial_rpc::transport::ClusterTag;
use perennial_types::{
    CLUSTER_MARK, CheckpointId, ClusterId, Declined, ExecutionAttemptId, FileDigest, JobId, MISSING_STATE_HINT,
    RetryCause, SHARED_DIRECTORY, StateFile, TaskSnapshot, lock,
};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tracing::{info, warn};

use self::batch::Batches;
use self::extract::Member;
pub(crate) use self::index_prefetch::IndexPrefetcher;
use self::index_prefetch::PrefetchedIndexes;
use self::local_runs::LocalRuns;
pub(crate) use self::prefetch::{RunPrefetcher, WantedRuns};
pub(crate) use self::relay::Relay;
use crate::artifacts::{Refused, write};

/// How long the store keeps a file beyond the checkpoint in flight that it was sent for.
const KEEP: Duration = Duration::ZERO;

/// Files on their way at a time. Each waits for the disks of JobManagers.
const UNDER_WAY_MAX: usize = 16;

/// Runs that are uploaded at a time ahead of their checkpoints. They take no turn from the files that a checkpoint waits for.
const BACKGROUND_UPLOADS_MAX: usize = 8;

/// Bytes of files that ride in one report, and so in the metadata of the checkpoint: at most, and for each key group of the subtask. The second
/// bounds the metadata at any parallelism, by 64 KiB for a vertex with 128 key groups.
const INLINE_BYTES_MAX: u64 = 16 << 10;
const INLINE_BYTES_PER_KEY_GROUP: u64 = 512;

/// Ending of a file that is being fetched.
const PARTIAL: &str = "partial";

/// What the name of a directory ends with that is being removed.
const REMOVED: &str = ".removed";

/// Carries files both ways. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Courier {
    dir: PathBuf,
    jobs: Arc<Mutex<HashMap<JobId, Job>>>,
    peers: BlobPeers,
    /// The cluster that the calls of `peers` name.
    cluster: Arc<Mutex<Option<ClusterId>>>,
    under_way: Arc<Semaphore>,
    background_uploads: Arc<Semaphore>,
    damaged_count: Arc<AtomicU64>,
    prefetched_indexes: PrefetchedIndexes,
    /// Applies to prefetching, and to the uploads of compactions.
    pub(crate) transfer_pause: TransferPause,
    /// Wraps the bytes of each download.
    throttle: fn(&TransferPause, ArtifactBytes) -> ArtifactBytes,
}

/// What is known of the files of a job.
struct Job {
    /// By name those that were sent, with their digest. Of those that an earlier process has left, it is not known whether they were.
    sent: HashMap<String, Option<FileDigest>>,
    /// Where those of them are that were sent in packs.
    positions: pack::Positions,
    /// The digests that this process has computed, by file name, even if the upload failed. Later checks need only the CRC-32.
    digests: HashMap<String, FileDigest>,
    runs: LocalRuns,
    batches: Batches,
    /// What the snapshots of each checkpoint name.
    named: BTreeMap<CheckpointId, BTreeSet<String>>,
    /// Bytes that are not sent yet, of each file on its way.
    unsent: Vec<(CheckpointId, Weak<AtomicU64>)>,
    /// Describes a file that was found to differ from what its task wrote, until the owner takes note.
    damage: Option<String>,
    /// The checkpoint whose local copies tasks have last restored, and the attempts that have found those copies damaged.
    restored: Option<(CheckpointId, BTreeSet<u32>)>,
}

impl Job {
    /// A job of which this process knows nothing yet.
    fn new(dir: &Path) -> Self {
        let below = names(dir).into_iter().flat_map(|name| names(&dir.join(name)));
        Self {
            sent: below.map(|name| (name, None)).collect(),
            positions: HashMap::new(),
            digests: HashMap::new(),
            runs: LocalRuns::default(),
            batches: Batches::default(),
            named: BTreeMap::new(),
            unsent: Vec::new(),
            damage: None,
            restored: None,
        }
    }
}

impl std::fmt::Debug for Courier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Courier").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl Courier {
    /// A courier that keeps its files below this directory.
    pub(crate) fn new(dir: PathBuf) -> Self {
        let cluster = Arc::<Mutex<Option<ClusterId>>>::default();
        let named = Arc::clone(&cluster);
        Self {
            dir,
            jobs: Arc::default(),
            peers: BlobPeers::of_cluster(ClusterTag::new(move || *lock(&named))),
            cluster,
            under_way: Arc::new(Semaphore::new(UNDER_WAY_MAX)),
            background_uploads: Arc::new(Semaphore::new(BACKGROUND_UPLOADS_MAX)),
            damaged_count: Arc::default(),
            prefetched_indexes: Arc::default(),
            transfer_pause: TransferPause::default(),
            throttle: |_, chunks| chunks,
        }
    }

    /// From now on, only the JobManagers of this cluster accept the files.
    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        *lock(&self.cluster) = Some(cluster);
    }

    /// Where an executor writes what the cluster is to keep of a checkpoint. The directory is there when this returns, and tells from then on that
    /// the files of this checkpoint are to be carried.
    pub(crate) fn place(&self, job: JobId, cluster: ClusterId, checkpoint: CheckpointId) -> io::Result<String> {
        self.job(job, |_| ());
        let (of_job, place) = (self.dir.join(job.to_string()), self.checkpoint(job, checkpoint));
        fs::create_dir_all(&place)?;
        File::create(of_job.join(format!("{CLUSTER_MARK}{cluster}")))?;
        place
            .into_os_string()
            .into_string()
            .map_err(|path| io::Error::other(format!("the path {} is not valid UTF-8", path.display())))
    }

    /// Updates the batches of a job, if it has files here.
    pub(crate) fn batches(&self, job: JobId, update: impl FnOnce(&mut Batches)) {
        if let Some(job) = lock(&self.jobs).get_mut(&job) {
            update(&mut job.batches);
        }
    }

    /// Whether the files of a report have to be in the store before anybody hears of it.
    pub(crate) fn has_to_carry(&self, report: &CheckpointReport) -> bool {
        report.result.as_ref().is_ok_and(has_files) && self.checkpoint(report.job, report.checkpoint).exists()
    }

    /// Brings the files of a snapshot to the JobManagers, as far as they are not there, and notes their digests in the report; or why the snapshot
    /// does not count. Small files go into the report: they cost no sync but that of the log.
    pub(crate) async fn bring_out(&self, mut report: CheckpointReport, jobmanagers: Vec<String>) -> CheckpointReport {
        let (job, checkpoint) = (report.job, report.checkpoint);
        if let Ok(snapshot) = &mut report.result
            && let Err(declined) = self.carry(job, checkpoint, report.attempt, snapshot, jobmanagers).await
        {
            report.result = Err(declined);
        }
        report
    }

    async fn carry(
        &self,
        job: JobId,
        checkpoint: CheckpointId,
        attempt: ExecutionAttemptId,
        snapshot: &mut TaskSnapshot,
        jobmanagers: Vec<String>,
    ) -> Result<(), Declined> {
        let named: Vec<&StateFile> = snapshot.operators.iter().flat_map(|operator| &operator.keyed).collect();
        // The operators of a subtask share their files.
        let parcels = named.iter().map(|file| {
            let (path, name) = (self.path(job, checkpoint, file), file.name.clone());
            let StateFile { bytes, crc, digest: stored_as, .. } = **file;
            (name.clone(), Parcel { path, name, bytes, crc, stored_as, checkpoint, unsent: Arc::default() })
        });
        let mut parcels: BTreeMap<String, Parcel> = parcels.collect();
        self.job(job, |known| known.named.entry(checkpoint).or_default().extend(parcels.keys().cloned()));
        let generation = self.job(job, |job| job.runs.generation());
        let mut contents = HashMap::new();
        for of in small(&named).into_iter().filter_map(|name| parcels.remove(&name)).collect::<Vec<_>>() {
            let content = tokio::fs::read(&of.path).await.map_err(|error| of.declined(&error))?;
            self.verify(job, &of, content.len() as u64, crc32fast::hash(&content))?;
            contents.insert(of.name, content);
        }
        let is_packed = self.job(job, |job| job.batches.is_packed(checkpoint));
        let packable = named.iter().filter(|file| is_packed && file.digest.is_none() && pack::is_packable(file));
        let packable = packable.filter_map(|file| parcels.remove(&file.name)).collect();
        let store = || self.store(job, parcels.values().cloned().collect(), jobmanagers.clone());
        let store_packed = self.store_packed(job, checkpoint, attempt, packable, &jobmanagers);
        let (digests, packed) = tokio::try_join!(persist(is_retryable, store), store_packed)?;
        for file in snapshot.operators.iter_mut().flat_map(|operator| &mut operator.keyed) {
            (file.digest, file.inline) = (digests.get(&file.name).copied(), contents.get(&file.name).cloned());
            if let Some((digest, position)) = packed.get(&file.name) {
                position.record(*digest, file);
            }
            self.record_run(job, checkpoint, file, generation);
        }
        Ok(())
    }

    /// Has these files in the store. Those that were sent before are only claimed, as long as they are there.
    async fn store(
        &self,
        job: JobId,
        files: Vec<Parcel>,
        jobmanagers: Vec<String>,
    ) -> Result<HashMap<String, FileDigest>, Declined> {
        let jobmanagers: Arc<[String]> = jobmanagers.into();
        let (mut sent, mut sending) = (Vec::new(), JoinSet::new());
        let remote: HashSet<String> = files.iter().filter(|of| of.is_remote()).map(|of| of.name.clone()).collect();
        for of in files {
            self.track_unsent(job, of.checkpoint, &of.unsent);
            match of.stored_as.map(Some).or_else(|| self.job(job, |job| job.sent.get(&of.name).copied())) {
                Some(digest) => sent.push((of, digest)),
                None => {
                    let (this, jobmanagers) = (self.clone(), Arc::clone(&jobmanagers));
                    sending.spawn(boxed(async move {
                        let digest = this.verified_digest(job, &of).await?;
                        this.put(&of, digest, &jobmanagers).await?;
                        Ok(vec![(of.name, digest)])
                    }));
                }
            }
        }
        if !sent.is_empty() {
            let (this, jobmanagers) = (self.clone(), Arc::clone(&jobmanagers));
            sending.spawn(boxed(async move { this.claim(job, sent, &jobmanagers).await }));
        }
        let mut digests = HashMap::new();
        while let Some(done) = sending.join_next().await {
            digests.extend(done.unwrap_or_else(|panic| Err(Declined::Failed(panic.to_string())))?);
        }
        let local = digests.iter().filter(|(name, _)| !remote.contains(*name));
        let known = local.map(|(name, digest)| (name.clone(), Some(*digest)));
        self.job(job, |job| job.sent.extend(known));
        Ok(digests)
    }

    /// The digest of a file whose bytes are those that its task wrote. JobManagers verify the digest, so the checks have no gap.
    async fn verified_digest(&self, job: JobId, of: &Parcel) -> Result<FileDigest, Declined> {
        if let Some(digest) = of.stored_as.or_else(|| self.job(job, |job| job.digests.get(&of.name).copied())) {
            let (bytes, crc) = checksum(&of.path).await.map_err(|error| of.declined(&error))?;
            return self.verify(job, of, bytes, crc).map(|()| digest);
        }
        let path = of.path.clone();
        let hashed = spawn_blocking(move || hash_file(&path)).await.map_err(io::Error::other).flatten();
        let (blob, crc) = hashed.map_err(|error| of.declined(&error))?;
        self.verify(job, of, blob.bytes, crc)?;
        self.job(job, |job| job.digests.insert(of.name.clone(), blob.digest));
        Ok(blob.digest)
    }

    /// Has the store keep files that it may have, and sends it the others.
    async fn claim(
        &self,
        job: JobId,
        files: Vec<(Parcel, Option<FileDigest>)>,
        jobmanagers: &[String],
    ) -> Result<Vec<(String, FileDigest)>, Declined> {
        let mut blobs = Vec::with_capacity(files.len());
        for (of, digest) in &files {
            let digest = match digest {
                Some(digest) => *digest,
                None => self.verified_digest(job, of).await?,
            };
            blobs.push(Blob { digest, bytes: of.bytes });
        }
        let stored = self.claim_blobs(blobs.clone(), jobmanagers).await?;
        let mut digests = Vec::new();
        for ((of, _), blob) in files.into_iter().zip(blobs) {
            // Only the local copy can replace a lost file. Without one, the leader fails the checkpoint.
            if !stored.contains(&blob) && !of.is_remote() {
                // It may have been damaged since its first upload.
                self.verified_digest(job, &of).await?;
                self.put(&of, blob.digest, jobmanagers).await?;
            }
            digests.push((of.name, blob.digest));
        }
        Ok(digests)
    }

    /// Leases files in the store, and returns those that need no upload.
    async fn claim_blobs(&self, blobs: Vec<Blob>, jobmanagers: &[String]) -> Result<HashSet<Blob>, Declined> {
        let mut reasons = Vec::new();
        for jobmanager in self.silent_last(jobmanagers) {
            let claimed = match self.peers.client(jobmanager) {
                Ok(client) => client.claim(blobs.clone(), KEEP, PutScope::Replicated).await,
                Err(error) => Err(error),
            };
            match claimed {
                Ok(there) => {
                    return Ok(blobs
                        .into_iter()
                        .zip(there)
                        .filter_map(|(blob, is_there)| is_there.then_some(blob))
                        .collect());
                }
                Err(Unavailable::Unreachable { reason }) => reasons.push(reason),
                Err(error) => reasons.push(error.to_string()),
            }
        }
        Err(Declined::Failed(format!("cannot upload the checkpoint's files to any JobManager: {}", reasons.join("; "))))
    }

    async fn put(&self, of: &Parcel, digest: FileDigest, jobmanagers: &[String]) -> Result<(), Declined> {
        of.unsent.store(of.bytes, Ordering::Relaxed);
        // Never closed.
        let _under_way = self.under_way.acquire().await;
        self.put_blob(Purpose::Checkpoint(of.checkpoint), Blob { digest, bytes: of.bytes }, || of.read(), jobmanagers)
            .await?;
        of.unsent.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Stores a file. Any JobManager passes it on to the others, so the first that can is enough.
    async fn put_blob<F: Future<Output = Result<ArtifactBytes, Declined>>>(
        &self,
        purpose: Purpose,
        blob: Blob,
        read: impl Fn() -> F,
        jobmanagers: &[String],
    ) -> Result<(), Declined> {
        let (subject, lease) = match purpose {
            Purpose::Checkpoint(checkpoint) => (format!("checkpoint {checkpoint}"), KEEP),
            Purpose::Compaction { lease } => ("a compacted state file".to_owned(), lease),
        };
        let mut reasons = Vec::new();
        for jobmanager in self.silent_last(jobmanagers) {
            let put = match self.peers.client(jobmanager) {
                Ok(client) => client.put(blob, lease, PutScope::Replicated, read().await?).await,
                Err(error) => Err(error.into()),
            };
            match put {
                Ok(()) => return Ok(()),
                Err(error @ PutBlobError::TooFewCopies { .. }) => {
                    reasons.insert(0, format!("{subject} has {error}"));
                }
                Err(error) => reasons.push(error.to_string()),
            }
        }
        let reason = reasons.into_iter().next().unwrap_or_else(|| "no JobManager is known".to_owned());
        Err(Declined::Failed(reason))
    }

    fn track_unsent(&self, job: JobId, checkpoint: CheckpointId, bytes: &Arc<AtomicU64>) {
        self.job(job, |job| {
            job.unsent.retain(|(_, unsent)| unsent.strong_count() > 0);
            job.unsent.push((checkpoint, Arc::downgrade(bytes)));
        });
    }

    /// Bytes of a checkpoint that have yet to go to the JobManagers.
    pub(crate) fn unsent(&self, job: JobId, checkpoint: CheckpointId) -> u64 {
        self.job(job, |job| {
            let files = job.unsent.iter().filter(|(of, _)| *of == checkpoint).filter_map(|(_, file)| file.upgrade());
            files.map(|unsent| unsent.load(Ordering::Relaxed)).sum()
        })
    }

    /// Whether tasks of a deployment wait for files that the cluster keeps. Runs come with a file that names them, so they never count
    /// by themselves.
    pub(crate) fn has_to_fetch(deploy: &Deploy) -> bool {
        let operators = deploy.tasks.iter().flat_map(|task| &task.restore).flat_map(|restore| &restore.operators);
        operators.flat_map(|operator| &operator.keyed).any(|(location, file)| location.is_cluster() && !file.is_run())
    }

    /// Has the files here from which the tasks of a deployment start, and tells the tasks where. An executor that uses the [`Relay`] fetches
    /// the runs that are not here by itself, while its tasks work.
    pub(crate) async fn bring_in(
        &self,
        job: JobId,
        cluster: ClusterId,
        mut deploy: Deploy,
        uses_relay: bool,
        jobmanagers: Vec<String>,
    ) -> Result<Deploy, String> {
        let (jobmanagers, mut wanted, mut fetching): (Arc<[String]>, _, _) =
            (jobmanagers.into(), HashSet::new(), JoinSet::new());
        let (mut relayed, mut has_place) = (HashSet::new(), false);
        let mut packs = HashMap::<FileDigest, Vec<Member>>::new();
        for restore in deploy.tasks.iter_mut().flat_map(|task| &mut task.restore) {
            let checkpoint = restore.checkpoint;
            for (location, file) in restore.operators.iter_mut().flat_map(|operator| &mut operator.keyed) {
                if !location.is_cluster() {
                    continue;
                }
                let path = self.path(job, checkpoint, file);
                let way = match wanted.contains(&path) {
                    true => Way::Here,
                    false => self.way_of(job, checkpoint, &path, file, uses_relay)?,
                };
                if matches!(way, Way::Relayed) {
                    relayed.insert(path);
                    continue;
                }
                (*location, file.inline) = (path.display().to_string().into(), None);
                self.note_restore(job, checkpoint);
                wanted.insert(path.clone());
                if !matches!(way, Way::Here) && !std::mem::replace(&mut has_place, true) {
                    self.place(job, cluster, checkpoint).map_err(|error| self.unusable(&error))?;
                }
                let (this, jobmanagers) = (self.clone(), Arc::clone(&jobmanagers));
                match way {
                    Way::Here | Way::Relayed => {}
                    Way::Inline(content) => drop(fetching.spawn_blocking(move || {
                        unpack(&path, &content).map(|()| 0).map_err(|error| this.unusable(&error))
                    })),
                    Way::Packed(pack, member) => packs.entry(pack).or_default().push(member),
                    Way::Fetched(blob, check) => {
                        fetching.spawn(boxed(async move { this.fetch(&path, blob, check, &jobmanagers).await }));
                    }
                }
            }
        }
        for (pack, members) in packs {
            let this = self.clone();
            let jobmanagers = Arc::clone(&jobmanagers);
            fetching.spawn(boxed(async move {
                this.extract(pack, members, &jobmanagers).await.map_err(|error| error.to_string())
            }));
        }
        let mut fetched = 0;
        while let Some(done) = fetching.join_next().await {
            fetched += done.unwrap_or_else(|panic| Err(panic.to_string()))?;
        }
        info!(%job, files = wanted.len(), fetched, relayed = relayed.len(), "the files that tasks start from are here");
        Ok(deploy)
    }

    /// How a file gets to its path.
    fn way_of(
        &self,
        job: JobId,
        checkpoint: CheckpointId,
        path: &Path,
        file: &StateFile,
        uses_relay: bool,
    ) -> Result<Way, String> {
        let was_offered = self.take_offered(job, path, file);
        self.check_local_copy(job, path, file);
        let hashed = self.job(job, |job| job.digests.get(&file.name).copied());
        let is_known = was_offered || (hashed.is_some() && hashed == file.content_digest());
        let check = if is_known { Check::Crc(file.crc) } else { Check::Digest };
        if let Some((pack, packed)) = file.digest.zip(file.packed) {
            let file = Blob { digest: packed.digest, bytes: file.bytes };
            return Ok(Way::Packed(pack, Member { path: path.to_owned(), file, offset: packed.offset, check }));
        }
        let may_come_later = uses_relay && file.is_run();
        match (&file.inline, file.digest) {
            (Some(content), _) => Ok(Way::Inline(content.clone())),
            (None, Some(digest)) if may_come_later && (was_offered || self.link_run(job, path, file)) => {
                self.record_restored_run(job, checkpoint, path, digest);
                Ok(Way::Here)
            }
            _ if may_come_later => Ok(Way::Relayed),
            (None, Some(digest)) => Ok(Way::Fetched(Blob { digest, bytes: file.bytes }, check)),
            (None, None) => Err(format!(
                "the checkpoint's metadata has no digest for the state file {}, so the file \
                cannot be downloaded",
                file.name
            )),
        }
    }

    async fn has_local_copy(&self, path: &Path, blob: Blob, check: Check) -> bool {
        if fs::metadata(path).is_ok_and(|file| file.len() == blob.bytes) {
            let is_intact = match check {
                Check::Crc(crc) => checksum(path).await.ok() == Some((blob.bytes, crc)),
                Check::Digest => digest(path).await.ok() == Some(blob.digest),
            };
            if is_intact {
                return true;
            }
            self.count_damage(&format!("the content of {} has the wrong checksum", path.display()));
        }
        false
    }

    /// Has a file here, from a JobManager unless it is here already. Returns how many files were fetched.
    async fn fetch(&self, path: &Path, blob: Blob, check: Check, jobmanagers: &[String]) -> Result<usize, String> {
        // Never closed.
        let _under_way = self.under_way.acquire().await;
        if self.has_local_copy(path, blob, check).await {
            return Ok(0);
        }
        let disk = |error: io::Error| self.unusable(&error);
        fs::create_dir_all(path.parent().unwrap_or(&self.dir)).map_err(disk)?;
        let (partial, mut reasons) = (path.with_extension(PARTIAL), Vec::new());
        let mut is_missing = false;
        for jobmanager in self.silent_last(jobmanagers) {
            let content = match self.peers.client(jobmanager) {
                Ok(client) => client.get(blob.digest, None).await,
                Err(error) => Err(error.into()),
            };
            is_missing |= matches!(content, Err(GetBlobError::NotFound { .. }));
            let written = match content {
                Ok(content) => {
                    let chunks = (self.throttle)(&self.transfer_pause, content.bytes);
                    write(chunks, *blob.digest.as_bytes(), blob.bytes, &partial).await
                }
                Err(error) => Err(Refused::Peer(error.to_string())),
            };
            match written {
                Ok(()) => return fs::rename(&partial, path).map(|()| 1).map_err(disk),
                Err(Refused::Disk(error)) => return Err(disk(error)),
                Err(Refused::Peer(reason) | Refused::Transfer(reason)) => {
                    reasons.push(format!("{jobmanager}: {reason}"))
                }
            }
        }
        reasons.extend(is_missing.then(|| MISSING_STATE_HINT.to_owned()));
        Err(format!("cannot download the checkpoint file {} from any JobManager: {}", blob.digest, reasons.join("; ")))
    }

    /// A checkpoint counts: what it does not name is not needed here any more, unless a later one does.
    pub(crate) fn completed(&self, job: JobId, newest: CheckpointId) {
        let (named, runs) = self.job(job, |job| {
            job.named = job.named.split_off(&newest);
            let named = job.named.get(&newest).cloned();
            if let Some(named) = &named {
                job.sent.retain(|name, _| !is_over(name, newest, named));
                job.digests.retain(|name, _| !is_over(name, newest, named));
                job.runs.prune(newest);
                let needed: HashSet<_> = job.sent.values().flatten().collect();
                job.positions.retain(|digest, _| needed.contains(digest));
            }
            (named, job.runs.paths())
        });
        let of_job = self.dir.join(job.to_string());
        // Nobody waits for it, and what is left is looked at again with the next checkpoint.
        drop(spawn_blocking(move || {
            for name in names(&of_job) {
                let number = CheckpointId::from_directory_name(&name);
                if number.is_some_and(|number| number < newest) {
                    remove(&of_job.join(name));
                }
            }
            // What an earlier process has brought out is not known here.
            let Some(named) = named else { return };
            let shared = of_job.join(SHARED_DIRECTORY);
            for name in names(&shared).into_iter().filter(|name| is_over(name, newest, &named)) {
                let path = shared.join(name);
                if !runs.contains_key(&path) {
                    remove(&path);
                }
            }
        }));
    }

    /// The job has nothing to do with this TaskManager any more.
    pub(crate) fn forget(&self, job: JobId) {
        lock(&self.jobs).remove(&job);
        let (of_job, removed) = (self.dir.join(job.to_string()), self.dir.join(format!("{job}{REMOVED}")));
        // Under another name, for the job may come back while its files are being removed.
        if fs::rename(of_job, &removed).is_ok() {
            drop(spawn_blocking(move || remove(&removed)));
        }
    }

    /// Removes what earlier processes have left of all other jobs than these.
    pub(crate) fn forget_all_but(&self, jobs: &[JobId]) {
        for name in names(&self.dir) {
            match name.parse() {
                Ok(job) if jobs.contains(&job) => {}
                Ok(job) => self.forget(job),
                Err(_) if name.ends_with(REMOVED) => remove(&self.dir.join(name)),
                Err(_) => {}
            }
        }
    }

    fn job<T>(&self, job: JobId, with: impl FnOnce(&mut Job) -> T) -> T {
        let new = || Job::new(&self.dir.join(job.to_string()));
        with(lock(&self.jobs).entry(job).or_insert_with(new))
    }

    fn checkpoint(&self, job: JobId, checkpoint: CheckpointId) -> PathBuf {
        self.dir.join(job.to_string()).join(format!("chk-{checkpoint}"))
    }

    fn path(&self, job: JobId, checkpoint: CheckpointId, file: &StateFile) -> PathBuf {
        match file.shared {
            true => self.dir.join(job.to_string()).join(SHARED_DIRECTORY).join(&file.name),
            false => self.checkpoint(job, checkpoint).join(&file.name),
        }
    }

    fn silent_last<'a>(&self, jobmanagers: &'a [String]) -> Vec<&'a String> {
        self.peers.silent_last(jobmanagers, |address| address)
    }

    fn unusable(&self, error: &io::Error) -> String {
        format!("checkpoint files cannot be stored in {}: {error}", self.dir.display())
    }
}

/// Why a file is uploaded.
#[derive(Clone, Copy)]
enum Purpose {
    Checkpoint(CheckpointId),
    /// A later checkpoint will name it.
    Compaction {
        lease: Duration,
    },
}

/// How a file gets to the tasks that start from it.
enum Way {
    /// It lies on this machine.
    Here,
    /// The executor reads it through the [`Relay`].
    Relayed,
    /// It has come in the deployment.
    Inline(Vec<u8>),
    /// The tasks wait until a JobManager has given it.
    Fetched(Blob, Check),
    /// The same, together with other files of this pack.
    Packed(FileDigest, Member),
}

/// How a local copy is verified before a restore.
#[derive(Clone, Copy)]
enum Check {
    /// This process has hashed the file, so only later damage has to be found.
    Crc(u32),
    /// It may be another file of the same name.
    Digest,
}

/// A file of a checkpoint on its way to the JobManagers.
#[derive(Clone)]
struct Parcel {
    path: PathBuf,
    name: String,
    bytes: u64,
    /// As the task computed it while writing.
    crc: u32,
    /// The digest of a run that the task has inherited, or has had uploaded in the background.
    stored_as: Option<FileDigest>,
    checkpoint: CheckpointId,
    unsent: Arc<AtomicU64>,
}

impl Parcel {
    /// Whether it is an inherited run that the task is still downloading.
    fn is_remote(&self) -> bool {
        self.stored_as.is_some() && !self.path.exists()
    }

    async fn read(&self) -> Result<ArtifactBytes, Declined> {
        let chunks = read_chunks(&self.path).await.map_err(|error| self.declined(&error))?;
        let (mut left, unsent) = (self.bytes, Arc::clone(&self.unsent));
        Ok(Box::pin(chunks.map(move |chunk| {
            left = left.saturating_sub(chunk.as_ref().map_or(0, |chunk| chunk.len() as u64));
            unsent.store(left, Ordering::Relaxed);
            chunk
        })))
    }

    fn declined(&self, error: &io::Error) -> Declined {
        let (path, checkpoint) = (self.path.display(), self.checkpoint);
        match error.kind() {
            io::ErrorKind::NotFound => Declined::Retry(RetryCause::FileDeleted(path.to_string())),
            _ => Declined::Failed(format!("checkpoint {checkpoint} is incomplete: cannot read {path}: {error}")),
        }
    }
}

fn has_files(snapshot: &TaskSnapshot) -> bool {
    snapshot.operators.iter().any(|operator| !operator.keyed.is_empty())
}

fn is_retryable(declined: &Declined) -> bool {
    matches!(declined, Declined::Failed(_))
}

/// Names of the files that ride in a report which names these. The oldest of an incremental checkpoint come first, so each file stays where it is
/// from one checkpoint to the next. A file counts once for each operator that names it, because the metadata repeats it.
fn small(named: &[&StateFile]) -> BTreeSet<String> {
    let (mut small, mut taken) = (BTreeSet::new(), 0_u64);
    for file in named {
        let groups = file.key_groups.map_or(1, |groups| u64::from(groups.last.saturating_sub(groups.first)) + 1);
        let times = named.iter().filter(|other| other.name == file.name).count() as u64;
        let with_it = taken.saturating_add(file.bytes.saturating_mul(times));
        if with_it > INLINE_BYTES_MAX.min(groups * INLINE_BYTES_PER_KEY_GROUP) {
            // The deltas of a large state would be repeated in the log entry of every later checkpoint.
            break;
        }
        if small.insert(file.name.clone()) {
            taken = with_it;
        }
    }
    small
}

/// Writes a file that has come in a deployment or a pack. A task may be reading the same file, so the name always leads to a whole one. Blocks.
fn unpack(path: &Path, content: &[u8]) -> io::Result<()> {
    let partial = path.with_extension(PARTIAL);
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(&partial, content)?;
    fs::rename(partial, path)
}

async fn read_chunks(path: &Path) -> io::Result<ArtifactBytes> {
    Ok(file_bytes(tokio::fs::File::open(path).await?.into_std().await))
}

/// Reads a file once for its digest, length and CRC-32. Blocks.
fn hash_file(path: &Path) -> io::Result<(Blob, u32)> {
    let mut digest = Sha256::new();
    let (bytes, crc) = scan(path, |chunk| digest.update(chunk))?;
    Ok((Blob { digest: FileDigest::from_bytes(digest.finalize()), bytes }, crc))
}

/// Passes a file to `visit`, and returns its length and CRC-32. Blocks.
fn scan(path: &Path, mut visit: impl FnMut(&[u8])) -> io::Result<(u64, u32)> {
    let mut file = BufReader::with_capacity(CHUNK_BYTES_MAX, File::open(path)?);
    let (mut crc, mut bytes) = (crc32fast::Hasher::new(), 0);
    while let chunk @ [_, ..] = file.fill_buf()? {
        visit(chunk);
        crc.update(chunk);
        let read = chunk.len();
        bytes += read as u64;
        file.consume(read);
    }
    Ok((bytes, crc.finalize()))
}

/// The length and CRC-32 of a file.
async fn checksum(path: &Path) -> io::Result<(u64, u32)> {
    let path = path.to_owned();
    spawn_blocking(move || scan(&path, |_| ())).await.map_err(io::Error::other)?
}

async fn digest(path: &Path) -> io::Result<FileDigest> {
    let path = path.to_owned();
    let digest = spawn_blocking(move || Sha256::of_file(&File::open(path)?)).await.map_err(io::Error::other)??;
    Ok(FileDigest::from_bytes(digest))
}

/// Whether a shared file is neither named by the newest checkpoint nor written after it.
fn is_over(name: &str, newest: CheckpointId, named: &BTreeSet<String>) -> bool {
    let number = StateFile::checkpoint_of(name);
    number.is_some_and(|number| number <= newest) && !named.contains(name)
}

/// Names in a directory; none where it is not there.
fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

fn remove(path: &Path) {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    if let Err(error) = removed.or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    }) {
        warn!(path = %path.display(), %error, "cannot delete unused checkpoint files");
    }
}

#[cfg(test)]
mod tests;
