//! The manifest of a backup: a line with the SHA-256 of the rest, then JSON.

use std::num::NonZeroU32;

use perennial_types::{ClusterId, FileDigest, RequestId};
use serde::{Deserialize, Serialize};

use super::transfer::blob_of;
use super::{BackupError, JobSummary};

pub(super) const VERSION: u32 = 1;

/// What a backup consists of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub(super) version: u32,
    /// The cluster that it is of.
    pub cluster: ClusterId,
    /// When the metadata was saved, in milliseconds of the Unix epoch.
    pub created_ms: u64,
    /// The jobs that had not ended.
    pub jobs: Vec<JobSummary>,
    /// How many backups were retained. The next backup keeps as many, unless it is told otherwise.
    pub(super) retained: NonZeroU32,
    pub(super) files: Vec<StoredFile>,
    /// Checkpoints, savepoints and artifacts of which the cluster could not deliver every file.
    #[serde(default)]
    pub missing: Vec<String>,
}

/// A file of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredFile {
    pub(super) kind: FileKind,
    pub(super) digest: FileDigest,
    pub(super) bytes: u64,
    /// Makes the name unique, so that no failed or stalled upload can replace a good file.
    pub(super) upload: RequestId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FileKind {
    Metadata,
    Artifact,
    State,
}

impl Manifest {
    /// Size of all its files, including those that it shares with other backups.
    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }

    pub(super) fn check_complete(&self) -> Result<(), BackupError> {
        if self.missing.is_empty() { Ok(()) } else { Err(BackupError::Incomplete(self.missing.clone())) }
    }

    pub(super) fn encode(&self) -> std::io::Result<Vec<u8>> {
        let json = serde_json::to_string_pretty(self)?;
        Ok(format!("{}\n{json}", blob_of(json.as_bytes()).digest).into_bytes())
    }

    /// `path` is for errors.
    pub(super) fn decode(content: &[u8], path: &str) -> Result<Self, BackupError> {
        #[derive(Deserialize)]
        struct Header {
            version: u32,
        }
        let damaged = |problem| BackupError::Damaged { path: path.to_owned(), problem };
        let parts = str::from_utf8(content).ok().and_then(|text| text.split_once('\n'));
        let intact = parts.filter(|(digest, json)| digest.parse() == Ok(blob_of(json.as_bytes()).digest));
        let (_, json) = intact.ok_or_else(|| damaged("has the wrong checksum"))?;
        if serde_json::from_str(json).is_ok_and(|header: Header| header.version > VERSION) {
            return Err(BackupError::Newer(path.to_owned()));
        }
        serde_json::from_str(json).map_err(|_| damaged("is not a backup manifest"))
    }
}
