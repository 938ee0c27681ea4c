//! Whose directory the store is. A member deletes every file that its log does not name, so it must never use that of another.
//!
//! A lock on the directory keeps out a second process. The file `owner` (JSON) names cluster and member, and protects the files
//! while their owner is stopped. A directory without files may be taken over. A directory of a released version has no `owner`, and
//! is adopted by a member that knows its cluster.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use perennial_base::TaskGroup;
use perennial_blobs::{UNFINISHED, has_replicas};
use perennial_meta::{MetaConfig, MetaStore};
use perennial_types::{ClusterId, JobManagerId, sync_directory};
use serde::{Deserialize, Serialize};
use tracing::warn;

const MARKER: &str = "owner";
const VERSION: u32 = 1;

/// Time before the marker is looked at again, until it is written with the cluster's id.
const RETRY: Duration = Duration::from_secs(1);

/// Why a JobManager may not use the directory of checkpoint files.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OwnerError {
    /// Another process uses it.
    #[error("{} is in use by another JobManager; each needs its own jobmanager.data-dir and jobmanager.blobs.dir", dir.display())]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// It has the files of another cluster or member.
    #[error("{} (jobmanager.blobs.dir) has files of {owner}; the JobManager that is starting is {this} and \
        would delete them, so set jobmanager.blobs.dir to another directory", dir.display())]
    Foreign {
        /// The directory.
        dir: PathBuf,
        /// Whose it is.
        owner: String,
        /// Who was started.
        this: String,
    },
    /// It is empty, while the default directory has files.
    #[error("{} (jobmanager.blobs.dir) is empty, but {} has this JobManager's executables or checkpoint files; move them \
        there, or delete them if they are not needed", dir.display(), default.display())]
    Abandoned {
        /// The directory.
        dir: PathBuf,
        /// The default directory.
        default: PathBuf,
    },
    /// It or its marker cannot be read.
    #[error("cannot use {}", path.display())]
    Unreadable {
        /// The directory or the marker.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// The content of the marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    version: u32,
    /// `None` until the member has heard of its cluster.
    cluster: Option<ClusterId>,
    member: JobManagerId,
    name: String,
}

impl Owner {
    pub(crate) fn of(meta: &MetaStore, name: &str) -> Self {
        Self { version: VERSION, cluster: meta.cluster(), member: meta.this(), name: name.to_owned() }
    }

    /// Whether this member may have the files of a directory with this marker.
    fn inherits(&self, marker: Option<&Self>) -> bool {
        let Some(marker) = marker else { return self.cluster.is_some() };
        // A replaced member has a new id, and a member in a new container may have a new name.
        let is_member = marker.member == self.member || marker.name == self.name;
        is_member && marker.cluster.is_none_or(|cluster| self.cluster == Some(cluster))
    }
}

fn describe(name: &str, cluster: Option<ClusterId>) -> String {
    cluster.map_or_else(|| format!("{name} of a new cluster"), |cluster| format!("{name} of cluster {cluster}"))
}

/// Refuses a JobManager that is about to found a cluster by itself over existing files, before it writes anything. Once it has
/// founded one, it could not be told from the owner of a directory without a marker.
pub(crate) fn check_founder(dir: &Path, config: &MetaConfig) -> Result<(), OwnerError> {
    let founds_alone = config.founder().is_some() && config.peers.len() <= 1 && !config.data_dir.join("meta").exists();
    if founds_alone { check(dir, &describe(&config.name, None), |_| false) } else { Ok(()) }
}

/// Refuses a directory that was configured without moving the files of the `default` one.
pub(crate) fn check_moved(dir: &Path, default: &Path) -> Result<(), OwnerError> {
    let has_files =
        |path: &Path| has_replicas(path).map_err(|source| OwnerError::Unreadable { path: path.to_owned(), source });
    if has_files(default)? && !has_files(dir)? {
        return Err(OwnerError::Abandoned { dir: dir.to_owned(), default: default.to_owned() });
    }
    Ok(())
}

/// Locks the directory, and refuses it if it has the files of another.
pub(crate) fn acquire(dir: &Path, this: &Owner) -> Result<File, OwnerError> {
    let lock = lock(dir)?;
    check(dir, &describe(&this.name, this.cluster), |marker| this.inherits(marker))?;
    Ok(lock)
}

/// Makes a directory if needed, and locks it for as long as the result lives.
pub(crate) fn lock(dir: &Path) -> Result<File, OwnerError> {
    // Job state may contain secrets.
    let opened = DirBuilder::new().recursive(true).mode(0o700).create(dir).and_then(|()| File::open(dir));
    let lock = opened.map_err(|source| OwnerError::Unreadable { path: dir.to_owned(), source })?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(OwnerError::Locked { dir: dir.to_owned() }),
        Err(TryLockError::Error(error)) => {
            warn!(dir = %dir.display(), %error, "cannot lock a directory, so its use by a second JobManager \
                may go undetected");
        }
    }
    Ok(lock)
}

fn check(dir: &Path, this: &str, inherits: impl Fn(Option<&Owner>) -> bool) -> Result<(), OwnerError> {
    if !has_replicas(dir).map_err(|source| OwnerError::Unreadable { path: dir.to_owned(), source })? {
        return Ok(());
    }
    let marker = read(dir).map_err(|source| OwnerError::Unreadable { path: dir.join(MARKER), source })?;
    if inherits(marker.as_ref()) {
        return Ok(());
    }
    let owner = marker.map_or_else(|| "another cluster".to_owned(), |marker| describe(&marker.name, marker.cluster));
    Err(OwnerError::Foreign { dir: dir.to_owned(), owner, this: this.to_owned() })
}

fn read(dir: &Path) -> io::Result<Option<Owner>> {
    let marker: Owner = match fs::read(dir.join(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    if marker.version != VERSION {
        return Err(io::Error::other(format!(
            "the file that names the JobManager owning this directory has format version {}, but this Perennial \
             version reads only version {VERSION}",
            marker.version
        )));
    }
    Ok(Some(marker))
}

/// Blocks.
fn write(dir: &Path, owner: &Owner) -> io::Result<()> {
    if read(dir).is_ok_and(|marker| marker.as_ref() == Some(owner)) {
        return Ok(());
    }
    let draft = dir.join(format!("{MARKER}{UNFINISHED}"));
    let mut file = File::create(&draft)?;
    file.write_all(&serde_json::to_vec(owner)?)?;
    file.sync_all()?;
    fs::rename(draft, dir.join(MARKER))?;
    sync_directory(dir)
}

/// Marks an acquired directory. A new member learns its cluster only later, and a full disk must not keep a member from starting.
pub(crate) fn spawn_marking(tasks: &TaskGroup, dir: PathBuf, meta: MetaStore, name: String) {
    tasks.spawn_until_stopped("blob-owner", async move {
        let (mut applied, mut has_warned) = (meta.applied(), false);
        loop {
            let (owner, dir) = (Owner::of(&meta, &name), dir.clone());
            let is_final = owner.cluster.is_some();
            let written = perennial_base::spawn_blocking(move || write(&dir, &owner)).await;
            match written.map_err(io::Error::other).flatten() {
                Ok(()) if is_final => return,
                Ok(()) => {
                    if let Ok(Err(_)) = tokio::time::timeout(RETRY, applied.changed()).await {
                        return;
                    }
                }
                Err(error) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        warn!(%error, "cannot mark jobmanager.blobs.dir as belonging to this JobManager; retrying");
                    }
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use perennial_types::FileDigest;

    use super::*;

    fn owner(cluster: Option<u8>, member: u64, name: &str) -> Owner {
        let cluster = cluster.map(|cluster| ClusterId::from_bytes([cluster; 16]));
        Owner { version: VERSION, cluster, member: JobManagerId(member), name: name.to_owned() }
    }

    fn add_replica(dir: &Path) {
        fs::create_dir(dir.join("07")).unwrap();
        fs::write(dir.join("07").join(FileDigest::from_bytes([7; 32]).to_string()), b"state").unwrap();
    }

    #[test]
    fn files_belong_to_one_member_of_one_cluster() {
        let marked = || Some(owner(Some(1), 1, "jm-1"));
        for (what, marker, this, may_use) in [
            ("restarted", marked(), owner(Some(1), 1, "jm-1"), true),
            ("replaced", marked(), owner(Some(1), 4, "jm-1"), true),
            ("renamed", marked(), owner(Some(1), 1, "new"), true),
            ("another member", marked(), owner(Some(1), 2, "jm-2"), false),
            ("another cluster", marked(), owner(Some(2), 1, "jm-1"), false),
            ("without its data directory", marked(), owner(None, 1, "jm-1"), false),
            ("stopped before it knew its cluster", Some(owner(None, 1, "jm-1")), owner(Some(1), 1, "jm-1"), true),
            ("upgraded", None, owner(Some(1), 1, "jm-1"), true),
            ("upgraded without its data directory", None, owner(None, 1, "jm-1"), false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            marker.inspect(|marker| write(dir.path(), marker).unwrap());
            check(dir.path(), "", |_| false).expect("a directory without files is free");
            add_replica(dir.path());
            let acquired = acquire(dir.path(), &this);
            assert_eq!(acquired.is_ok(), may_use, "{what}: {acquired:?}");
        }
    }

    #[test]
    fn another_directory_is_refused_until_the_files_are_moved() {
        let (dir, default) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        check_moved(dir.path(), default.path()).unwrap();
        add_replica(default.path());
        check_moved(default.path(), default.path()).unwrap();
        assert!(matches!(check_moved(dir.path(), default.path()), Err(OwnerError::Abandoned { .. })));
        add_replica(dir.path());
        check_moved(dir.path(), default.path()).unwrap();
    }

    #[test]
    fn a_directory_in_use_is_refused_even_if_it_is_empty() {
        let (dir, this) = (tempfile::tempdir().unwrap(), owner(Some(1), 1, "jm-1"));
        let _lock = acquire(dir.path(), &this).unwrap();
        assert!(matches!(acquire(dir.path(), &this), Err(OwnerError::Locked { .. })));
    }

    #[test]
    fn version_1_is_read_and_a_damaged_or_newer_marker_is_refused() {
        let (dir, this) = (tempfile::tempdir().unwrap(), owner(Some(1), 1, "jm-1"));
        add_replica(dir.path());
        let first = r#"{"version":1,"cluster":"01010101010101010101010101010101","member":1,"name":"jm-1"}"#;
        fs::write(dir.path().join(MARKER), first).unwrap();
        assert_eq!(read(dir.path()).unwrap(), Some(this));
        for marker in ["{".to_owned(), first.replace(r#""version":1"#, r#""version":2"#)] {
            fs::write(dir.path().join(MARKER), marker).unwrap();
            assert!(matches!(check(dir.path(), "", |_| true), Err(OwnerError::Unreadable { .. })));
        }
    }
}
