//! The limit of open files. The usual soft limit of 1,024 is too low for a connection to each peer of a large cluster.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Some container runtimes allow a billion, and a program that a job starts may loop over all possible descriptors.
const OPEN_FILES_MAX: u64 = 1 << 20;

/// Raises the soft limit to the hard one. Executors inherit it from their TaskManager.
pub(super) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(OPEN_FILES_MAX);
    if limit.current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit })
    {
        tracing::warn!(%error, wanted, "cannot raise the limit of open files");
    }
}
