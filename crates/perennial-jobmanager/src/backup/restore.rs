//! Fills the directories of one JobManager from a backup.
//!
//! The metadata is built in a staging directory and moved into place last. Until then no JobManager starts there, and the restore
//! can be repeated.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

use perennial_base::BoxFuture;
use perennial_meta::{MetaConfig, Restored, restore_snapshot, rpc_port};
use perennial_types::config::options;
use perennial_types::{Configuration, sync_directory};
use tokio::runtime::Handle;
use tracing::{info, warn};

use super::manifest::FileKind;
use super::transfer::Chunks;
use super::{BackupError, Manifest, OnDamage, Repository, Transfer};

const META: &str = "meta";
const STAGING: &str = "restoring";

/// The JobManager that a backup is restored for.
#[derive(Debug, Clone)]
pub struct Target {
    meta: MetaConfig,
    blob_dir: PathBuf,
}

impl Target {
    /// The JobManager that starts with these options.
    pub fn new(config: &Configuration) -> Result<Self, BackupError> {
        let mut meta = MetaConfig::from_configuration(config, rpc_port(config))?;
        meta.data_dir = std::path::absolute(&meta.data_dir)?;
        let blob_dir = config.get(&options::JOBMANAGER_BLOBS_DIR);
        let blob_dir = blob_dir.map_or_else(|| Ok(meta.data_dir.join("blobs")), std::path::absolute)?;
        Ok(Self { meta, blob_dir })
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        &self.meta.data_dir
    }

    fn has(&self, name: &str) -> bool {
        self.data_dir().join(name).exists()
    }

    fn check_empty(&self) -> Result<(), BackupError> {
        if self.has(META) {
            return Err(BackupError::NotEmpty(self.data_dir().to_owned()));
        }
        // The new cluster would garbage-collect them, and they may be newer than the backup.
        let mut blobs = fs::read_dir(&self.blob_dir).into_iter().flatten().flatten();
        if !self.has(STAGING) && blobs.any(|entry| entry.file_name() != "lost+found") {
            return Err(BackupError::NotEmpty(self.blob_dir.clone()));
        }
        Ok(())
    }

    fn fill(
        &self,
        repository: &Repository,
        manifest: &Manifest,
        on_damage: OnDamage,
        transfer: &Transfer,
    ) -> Result<Restored, BackupError> {
        self.check_empty()?;
        if on_damage == OnDamage::Fail {
            manifest.check_complete()?;
        }
        let staging = self.data_dir().join(STAGING);
        let lock = create_dir(&staging).and_then(|()| File::open(&staging)).map_err(write_failed(&staging))?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(BackupError::Unfinished(self.data_dir().to_owned()));
        }

        transfer.begin(manifest.bytes());
        let snapshot = staging.join("snapshot");
        for file in &manifest.files {
            let name = file.digest.to_string();
            let path = match file.kind {
                FileKind::Metadata => snapshot.clone(),
                FileKind::Artifact | FileKind::State => {
                    self.blob_dir.join(name.get(..2).unwrap_or_default()).join(&name)
                }
            };
            let may_skip = on_damage == OnDamage::Skip && file.kind != FileKind::Metadata;
            match write_file(&path, repository.read(*file), transfer) {
                Err(BackupError::Damaged { path, problem }) if may_skip => warn!("skipped {path}, which {problem}"),
                written => written?,
            }
        }

        let staged = MetaConfig { data_dir: staging.join("data"), ..self.meta.clone() };
        if staged.data_dir.exists() {
            fs::remove_dir_all(&staged.data_dir).map_err(write_failed(&staged.data_dir))?;
        }
        let restored = Handle::current().block_on(restore_snapshot(&snapshot, &staged))?;
        fs::rename(staged.data_dir.join(META), self.data_dir().join(META))
            .and_then(|()| sync_directory(self.data_dir()))
            .and_then(|()| fs::remove_dir_all(&staging))
            .map_err(write_failed(self.data_dir()))?;
        Ok(restored)
    }
}

/// Makes a JobManager a founder of a new cluster with the contents of a backup. All founders must restore the same backup.
pub fn restore(
    repository: Repository,
    manifest: Manifest,
    target: Target,
    on_damage: OnDamage,
    transfer: Transfer,
) -> BoxFuture<'static, Result<Restored, BackupError>> {
    Box::pin(transfer.run(move |transfer| target.fill(&repository, &manifest, on_damage, transfer)))
}

/// Carries out `jobmanager.backup.restore-from`. Without that option, refuses the data directory of an unfinished restore.
pub fn restore_at_startup(config: &Configuration) -> BoxFuture<'static, Result<(), BackupError>> {
    let config = config.clone();
    Box::pin(Transfer::default().run(move |transfer| {
        let Some(location) = config.get(&options::JOBMANAGER_BACKUP_RESTORE_FROM) else {
            // Invalid options are reported by the start itself.
            let unfinished = Target::new(&config).ok().filter(|target| target.has(STAGING) && !target.has(META));
            return unfinished.map_or(Ok(()), |target| Err(BackupError::Unfinished(target.meta.data_dir)));
        };
        let target = Target::new(&config)?;
        if target.has(META) || target.meta.founder().is_none() {
            warn!("jobmanager.backup.restore-from is ignored: this JobManager already has metadata or joins an existing Raft group");
            return Ok(());
        }
        let (repository, number) = Repository::find(&config, &location)?;
        let manifest = repository.manifest(number)?;
        info!(backup = repository.location_of(number), bytes = manifest.bytes(), "restoring a backup");
        let restored = target.fill(&repository, &manifest, OnDamage::Fail, transfer)?;
        info!(cluster = %restored.cluster, jobs = manifest.jobs.len(), "backup restored");
        Ok(())
    }))
}

fn write_failed(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |source| BackupError::Write { path: path.to_owned(), source }
}

/// The stores trust a file's name, so it gets that only after it is verified.
fn write_file(path: &Path, chunks: Chunks<'_>, transfer: &Transfer) -> Result<(), BackupError> {
    let directory = parent(path);
    create_dir(directory).map_err(write_failed(directory))?;
    let draft = directory.join("restore.part");
    let opened = File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft);
    let mut file = opened.map_err(write_failed(path))?;
    for chunk in chunks {
        let chunk = chunk.inspect_err(|_| _ = fs::remove_file(&draft))?;
        file.write_all(&chunk).map_err(write_failed(path))?;
        transfer.advance(chunk.len() as u64)?;
    }
    inherit_owner(&draft)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&draft, path))
        .and_then(|()| sync_directory(directory))
        .map_err(write_failed(path))
}

fn create_dir(path: &Path) -> io::Result<()> {
    if path.exists() {
        return Ok(());
    }
    create_dir(parent(path))?;
    // Recursive, because another JobManager of this machine may create the same parent.
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    inherit_owner(path)?;
    sync_directory(parent(path))
}

/// Operators restore as root, and the JobManager runs as the user who owns its directories.
fn inherit_owner(path: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = parent(path).metadata()?;
    lchown(path, Some(owner.uid()), Some(owner.gid()))
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
}
