//! A backup directory: its layout, and verified reads and writes of its files.

use std::fs::DirBuilder;
use std::io;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;

use perennial_base::BoxFuture;
use perennial_storage::{Storage, StorageResolver};
use perennial_types::{ClusterId, Configuration, FileDigest, Location, RequestId};

use super::manifest::StoredFile;
use super::transfer::{Chunks, verified};
use super::{BackupError, Manifest, Transfer};

const OWNER: &str = "backup-owner";
const FILES: &str = "files";

/// Bytes per read: one request to an object store.
const READ_BYTES: u64 = 8 << 20;

/// A directory or bucket prefix with backups. Methods that return no future block. Cheap to clone.
#[derive(Clone)]
pub struct Repository {
    location: Location,
    pub(super) storage: Arc<dyn Storage>,
}

/// A file as a listing shows it. It may be incomplete.
pub(super) struct ListedFile {
    pub(super) path: String,
    pub(super) digest: FileDigest,
    pub(super) upload: RequestId,
}

pub(super) fn manifest_name(number: u64) -> String {
    format!("backup-{number}.manifest")
}

fn manifest_number(name: &str) -> Option<u64> {
    let number = name.strip_prefix("backup-")?.strip_suffix(".manifest")?.parse().ok()?;
    (manifest_name(number) == name).then_some(number)
}

pub(super) fn path_of(file: &StoredFile) -> String {
    format!("{FILES}/{}-{}", file.digest, file.upload)
}

impl Repository {
    /// The backups at a path or URI. Reads nothing yet.
    pub fn open(config: &Configuration, location: &str) -> Result<Self, BackupError> {
        let location = Location::new(location).absolute()?;
        let storage = StorageResolver::new(config).open(&location)?;
        Ok(Self { location: location.trimmed(), storage })
    }

    /// Directory and number of a backup. `location` is its manifest, or a directory for the newest backup there.
    pub fn find(config: &Configuration, location: &str) -> Result<(Self, u64), BackupError> {
        let (parent, name) = location.rsplit_once('/').unwrap_or((".", location));
        if let Some(number) = manifest_number(name) {
            return Ok((Self::open(config, parent)?, number));
        }
        let repository = Self::open(config, location)?;
        let newest =
            repository.numbers()?.pop().ok_or_else(|| BackupError::NotFound(repository.location.to_string()))?;
        Ok((repository, newest))
    }

    /// The numbers of the complete backups, oldest first.
    pub fn numbers(&self) -> Result<Vec<u64>, BackupError> {
        let mut numbers: Vec<u64> = self.storage.list("")?.iter().filter_map(|name| manifest_number(name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// The location of a backup, as [`Self::find`] accepts it.
    pub fn location_of(&self, number: u64) -> String {
        self.locate(&manifest_name(number))
    }

    fn locate(&self, path: &str) -> String {
        self.location.join(path).into()
    }

    /// Reads the manifest of a backup.
    pub fn manifest(&self, number: u64) -> Result<Manifest, BackupError> {
        match self.storage.get(&manifest_name(number), None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(BackupError::NotFound(self.location_of(number)))
            }
            content => Manifest::decode(&content?, &self.location_of(number)),
        }
    }

    /// Reads every file of a backup and checks its digest.
    pub fn verify(self, number: u64, transfer: Transfer) -> BoxFuture<'static, Result<Manifest, BackupError>> {
        Box::pin(transfer.run(move |transfer| {
            let manifest = self.manifest(number)?;
            transfer.begin(manifest.bytes());
            for chunk in manifest.files.iter().flat_map(|file| self.read(*file)) {
                transfer.advance(chunk?.len() as u64)?;
            }
            manifest.check_complete()?;
            Ok(manifest)
        }))
    }

    /// Fails if another cluster owns the directory. Returns whether this one does.
    pub(super) fn check_owner(&self, this: ClusterId) -> Result<bool, BackupError> {
        let owner = match self.storage.get(OWNER, None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            content => String::from_utf8_lossy(&content?).trim().to_owned(),
        };
        if owner.parse() != Ok(this) {
            return Err(BackupError::Foreign { marker: self.locate(OWNER), owner, this });
        }
        Ok(true)
    }

    /// Makes a cluster the owner, unless another one is. Needs the lock.
    pub(super) fn claim(&self, this: ClusterId) -> Result<(), BackupError> {
        if !self.check_owner(this)? {
            self.storage.put(OWNER, &mut std::iter::once(format!("{this}\n").into_bytes()))?;
        }
        if let Some(path) = self.location.join(FILES).local_path() {
            // Job options, artifacts and state may contain secrets.
            let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.map_err(|source| BackupError::Write { path: path.into(), source })?;
        }
        Ok(())
    }

    /// All files that backups have written, and no others.
    pub(super) fn files(&self) -> io::Result<Vec<ListedFile>> {
        let listed = |name: &String| {
            // A process that is killed while it writes to a directory leaves this suffix.
            let (digest, upload) = name.trim_end_matches(".tmp").split_once('-')?;
            Some(ListedFile {
                path: format!("{FILES}/{name}"),
                digest: digest.parse().ok()?,
                upload: upload.parse().ok()?,
            })
        };
        Ok(self.storage.list(FILES)?.iter().filter_map(listed).collect())
    }

    /// The content of a file. It ends with an error if the file is damaged.
    pub(super) fn read(&self, file: StoredFile) -> Chunks<'_> {
        let starts = (0..file.bytes).step_by(READ_BYTES as usize);
        let chunks = starts.map(move |start| self.read_range(&file, start..file.bytes.min(start + READ_BYTES)));
        verified(Box::new(chunks), file.digest, self.damaged(&file, "has the wrong checksum"))
    }

    /// Checks that a file exists and is not truncated. It reads the last byte, because an archived object still has a length.
    pub(super) fn check_length(&self, file: &StoredFile) -> Result<(), BackupError> {
        self.read_range(file, file.bytes.saturating_sub(1)..file.bytes).map(drop)
    }

    fn read_range(&self, file: &StoredFile, range: Range<u64>) -> Result<Vec<u8>, BackupError> {
        self.storage.get(&path_of(file), Some(range)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.damaged(file, "is missing"),
            io::ErrorKind::UnexpectedEof => self.damaged(file, "is truncated"),
            _ => error.into(),
        })
    }

    fn damaged(&self, file: &StoredFile, problem: &'static str) -> BackupError {
        BackupError::Damaged { path: self.locate(&path_of(file)), problem }
    }

    /// Writes a new file durably.
    pub(super) fn write(&self, file: &StoredFile, chunks: Chunks<'_>) -> Result<(), BackupError> {
        let mut failure = None;
        let until_failure = chunks.map_while(|chunk| chunk.map_err(|error| failure = Some(error)).ok());
        let written = self.storage.put(&path_of(file), &mut until_failure.fuse());
        let Some(failure) = failure else { return Ok(written?) };
        // A put cannot be aborted. If this fails too, a later backup deletes the partial file.
        _ = self.storage.delete_all(&path_of(file));
        Err(failure)
    }
}
