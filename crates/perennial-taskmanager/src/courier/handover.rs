//! Local recovery across an upgrade: the new job restores from the files that the old one wrote here.
//!
//! The old job's directory is removed with its executor, possibly before the new job is deployed. So when tasks are cancelled,
//! their files are hard-linked by digest for the executors that have no tasks yet. After any failure, the file is downloaded.

use std::fs;
use std::path::{Path, PathBuf};

use perennial_base::spawn_blocking;
use perennial_types::{JobId, StateFile};

use super::{Courier, lock, names, prefetch, remove};

impl Courier {
    /// Offers the uploaded files of one job to another.
    pub(crate) fn offer_files(&self, from: JobId, to: JobId) {
        let Some((sent, runs)) = lock(&self.jobs).get(&from).map(|job| (job.sent.clone(), job.runs.paths())) else {
            return;
        };
        let offered = self.offered(to);
        _ = fs::create_dir_all(&offered);
        for (path, digest) in runs {
            _ = fs::hard_link(path, offered.join(digest.to_string()));
        }
        let source = self.dir.join(from.to_string());
        for directory in names(&source).into_iter().map(|name| source.join(name)) {
            for name in names(&directory) {
                if let Some(Some(digest)) = sent.get(&name) {
                    _ = fs::hard_link(directory.join(name), offered.join(digest.to_string()));
                }
            }
        }
    }

    /// Moves an offered or prefetched file to the path where the job needs it. Returns whether there was one.
    pub(super) fn take_offered(&self, job: JobId, path: &Path, file: &StateFile) -> bool {
        let Some(digest) = file.content_digest() else { return false };
        let sources = [self.offered(job), self.dir.join(prefetch::DIRECTORY)];
        sources.into_iter().map(|dir| dir.join(digest.to_string())).any(|offered| {
            fs::metadata(&offered).is_ok_and(|found| found.len() == file.bytes)
                && path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::rename(offered, path)).is_ok()
        })
    }

    /// Removes the offered files that a job has not taken.
    pub(crate) fn drop_offered(&self, job: JobId) {
        let offered = self.offered(job);
        if offered.exists() {
            drop(spawn_blocking(move || remove(&offered)));
        }
    }

    fn offered(&self, job: JobId) -> PathBuf {
        self.dir.join(job.to_string()).join("offered")
    }
}
