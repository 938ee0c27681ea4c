//! Writes a backup: copy what is new, commit the manifest, prune.

use std::collections::{HashMap, HashSet};
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::BoxFuture;
use perennial_types::config::options;
use perennial_types::{Configuration, FileDigest, RequestId, error_chain};
use tracing::warn;

use super::lock::{Lock, with_lock};
use super::manifest::{StoredFile, VERSION};
use super::repository::{manifest_name, path_of};
use super::source::{Plan, PlannedFile, Source, download_failed};
use super::transfer::{Chunks, verified};
use super::{BackupError, Cluster, Manifest, OnDamage, Repository, Transfer};

/// A download fails if its JobManager dies or its replica is damaged. The next attempt reuses what was copied.
const ATTEMPTS: u32 = 3;

/// Lets a failover end, so that a file that is briefly unavailable is not taken as lost.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Each reused file is read back once in this many backups, so that damage does not persist in all later ones.
pub(super) const SCRUB_CYCLE: u64 = 8;

/// How long the lock of a killed backup delays the next one.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// A backup that was written.
#[derive(Debug)]
#[non_exhaustive]
pub struct Created {
    /// Where its manifest is.
    pub location: String,
    /// What it consists of.
    pub manifest: Manifest,
    /// Bytes that the directory did not have before.
    pub copied_bytes: u64,
}

/// Backs up a running cluster, then deletes all but the newest `retained` backups; by default as many as the last backup retained.
pub fn create(
    cluster: Arc<dyn Cluster>,
    repository: Repository,
    retained: Option<NonZeroU32>,
    transfer: Transfer,
) -> BoxFuture<'static, Result<Created, BackupError>> {
    Box::pin(transfer.run(move |transfer| {
        let attempt = |on_damage| {
            let source = Source::open(&cluster, transfer)?;
            let plan = source.plan(on_damage)?;
            write(&repository, &plan, &|file| source.read(file), retained, transfer)
        };
        for _ in 1..ATTEMPTS {
            match attempt(OnDamage::Fail) {
                Err(error @ BackupError::Download { .. }) => warn!(error = error_chain(&error), "retrying the backup"),
                result => return result,
            }
            std::thread::sleep(RETRY_DELAY);
        }
        // One lost file must not leave all other jobs without a backup.
        attempt(OnDamage::Skip)
    }))
}

pub(super) fn write<'a>(
    repository: &Repository,
    plan: &'a Plan,
    download: &dyn Fn(&'a PlannedFile) -> Result<Chunks<'a>, BackupError>,
    retained: Option<NonZeroU32>,
    transfer: &Transfer,
) -> Result<Created, BackupError> {
    // Before the lock, which would disturb the owner's backups.
    repository.check_owner(plan.cluster)?;
    with_lock(&*repository.storage, LOCK_TIMEOUT, transfer, |lock| {
        repository.claim(plan.cluster)?;
        let writer = Writer { repository, lock, transfer };
        let existing = Existing::read(repository)?;
        // Otherwise the leftovers of failed backups could fill the disk, and no backup would succeed again.
        writer.collect_garbage(&existing, &plan.files.iter().map(|file| file.blob.digest).collect())?;

        transfer.begin(plan.files.iter().map(|file| file.blob.bytes).sum());
        let mut files = Vec::new();
        let mut copied_bytes = 0;
        let mut missing = plan.missing.clone();
        for planned in &plan.files {
            if let Some(file) = writer.reuse(planned, &existing)? {
                files.push(file);
                continue;
            }
            let uploaded = download(planned).and_then(|chunks| writer.upload(planned, chunks));
            if let Some(file) = plan.on_damage.tolerate(uploaded, &mut missing)? {
                files.push(file);
                copied_bytes += planned.blob.bytes;
            }
        }

        let default = || Configuration::new().get(&options::JOBMANAGER_BACKUP_RETAINED);
        let retained = retained.or(existing.retained).unwrap_or_else(default);
        let Plan { cluster, created_ms, .. } = *plan;
        let manifest = Manifest {
            version: VERSION,
            cluster,
            created_ms,
            jobs: plan.jobs.clone(),
            retained,
            files,
            missing: Vec::from_iter(missing),
        };
        let number = writer.commit(&manifest)?;
        let complete = manifest.check_complete();
        if let Err(error) = writer.prune(retained) {
            warn!(error = error_chain(&error), "old backups were not pruned");
        }
        complete?;
        Ok(Created { location: repository.location_of(number), manifest, copied_bytes })
    })
}

/// What a backup directory contains.
#[derive(Default)]
struct Existing {
    /// The uploads of each digest, with their paths.
    uploads: HashMap<FileDigest, Vec<(RequestId, String)>>,
    /// Paths that manifests reference.
    referenced: HashSet<String>,
    /// If so, any file may belong to that backup.
    has_damaged_manifest: bool,
    /// Number of the newest backup.
    newest: u64,
    retained: Option<NonZeroU32>,
}

impl Existing {
    fn read(repository: &Repository) -> Result<Self, BackupError> {
        let mut existing = Self::default();
        for file in repository.files()? {
            existing.uploads.entry(file.digest).or_default().push((file.upload, file.path));
        }
        for number in repository.numbers()? {
            existing.newest = number;
            match repository.manifest(number) {
                Ok(manifest) => {
                    existing.referenced.extend(manifest.files.iter().map(path_of));
                    existing.retained = Some(manifest.retained);
                }
                Err(BackupError::Damaged { path, .. }) => {
                    warn!(
                        path,
                        "a backup manifest is damaged; unused files stay in the backup directory until the \
                        damaged backup is pruned"
                    );
                    existing.has_damaged_manifest = true;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(existing)
    }
}

struct Writer<'a> {
    repository: &'a Repository,
    lock: &'a Lock<'a>,
    transfer: &'a Transfer,
}

fn stored(planned: &PlannedFile, upload: RequestId) -> StoredFile {
    StoredFile { kind: planned.kind, digest: planned.blob.digest, bytes: planned.blob.bytes, upload }
}

impl Writer<'_> {
    /// Finds a usable copy of a file in the directory.
    fn reuse(&self, planned: &PlannedFile, existing: &Existing) -> Result<Option<StoredFile>, BackupError> {
        let Some(uploads) = existing.uploads.get(&planned.blob.digest) else { return Ok(None) };
        let is_due = u64::from(planned.blob.digest.as_bytes()[0]) % SCRUB_CYCLE == existing.newest % SCRUB_CYCLE;
        // A second upload means that the first was found damaged.
        let needs_reading = is_due || uploads.len() > 1;
        for (upload, path) in uploads {
            let file = stored(planned, *upload);
            // What an interrupted backup has left may never have been verified.
            let was_verified = existing.referenced.contains(path);
            let checked =
                if was_verified && !needs_reading { self.repository.check_length(&file) } else { self.read_back(file) };
            match checked {
                Ok(()) => return self.transfer.advance(file.bytes).map(|()| Some(file)),
                Err(BackupError::Damaged { .. }) if was_verified => {
                    warn!(path, "a file of an earlier backup is damaged")
                }
                Err(BackupError::Damaged { .. }) => self.delete(path)?,
                // It may have moved to an archive storage class. If the whole storage is down, the upload fails too.
                Err(BackupError::Storage(error)) => {
                    warn!(path, error = error_chain(&error), "a file of an earlier backup cannot be read")
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn upload(&self, planned: &PlannedFile, chunks: Chunks<'_>) -> Result<StoredFile, BackupError> {
        let file = stored(planned, RequestId::random());
        let mismatch = io::Error::other(format!("the file with digest {} has the wrong checksum", file.digest));
        let counted =
            chunks.map(|chunk| chunk.and_then(|chunk| self.transfer.advance(chunk.len() as u64).map(|()| chunk)));
        self.repository
            .write(&file, verified(Box::new(counted), file.digest, download_failed(&planned.what, mismatch)))?;
        self.read_back(file)?;
        Ok(file)
    }

    fn read_back(&self, file: StoredFile) -> Result<(), BackupError> {
        self.repository.read(file).try_for_each(|chunk| chunk.and_then(|_| self.transfer.check()))
    }

    /// Writes the manifest, and returns the number of the backup.
    fn commit(&self, manifest: &Manifest) -> Result<u64, BackupError> {
        let number = self.repository.numbers()?.last().map_or(1, |newest| newest.saturating_add(1));
        self.lock.check()?;
        // A writer that stalled during a refresh can recreate its lock after another has deleted its files.
        manifest.files.iter().try_for_each(|file| self.repository.check_length(file))?;
        self.repository.storage.put(&manifest_name(number), &mut std::iter::once(manifest.encode()?))?;
        self.repository.manifest(number)?;
        Ok(number)
    }

    /// Manifests go first, so that an interruption leaves no backup without its files.
    fn prune(&self, retained: NonZeroU32) -> Result<(), BackupError> {
        // Incomplete and damaged backups must not displace complete ones, which may have the last copy of a missing file.
        // For the same reason, an incomplete backup stays if all newer ones lack more.
        let (mut complete, mut incomplete, mut fewest_missing) = (0, 0, usize::MAX);
        for number in self.repository.numbers()?.into_iter().rev() {
            let missing = self.repository.manifest(number).map(|manifest| manifest.missing.len());
            match missing {
                _ if complete == retained.get() => self.delete(&manifest_name(number))?,
                Ok(0) => complete += 1,
                Ok(missing) if incomplete >= retained.get() && missing >= fewest_missing => {
                    self.delete(&manifest_name(number))?;
                }
                Ok(_) => incomplete += 1,
                Err(_) => {}
            }
            fewest_missing = fewest_missing.min(missing.unwrap_or(usize::MAX));
        }
        self.collect_garbage(&Existing::read(self.repository)?, &HashSet::new())
    }

    /// Deletes the files that no manifest references, except those with a `needed` digest.
    fn collect_garbage(&self, existing: &Existing, needed: &HashSet<FileDigest>) -> Result<(), BackupError> {
        if existing.has_damaged_manifest {
            return Ok(());
        }
        let unneeded = existing.uploads.iter().filter(|(digest, _)| !needed.contains(digest));
        let paths = unneeded.flat_map(|(_, uploads)| uploads).map(|(_, path)| path);
        paths.filter(|path| !existing.referenced.contains(*path)).try_for_each(|path| self.delete(path))
    }

    fn delete(&self, path: &str) -> Result<(), BackupError> {
        self.transfer.check()?;
        self.lock.check()?;
        Ok(self.repository.storage.delete_all(path)?)
    }
}
