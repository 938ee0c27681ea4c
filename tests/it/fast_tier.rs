//! Keeps the few cluster tests of `cargo test` from failing on a slow or busy machine. The slow tier runs the same tests again, with the
//! optimized binary and its defaults.

use std::sync::{Mutex, MutexGuard, PoisonError};

use perennial_tests::ClusterBuilder;

use crate::programs::is_optimized;

/// Waits until no other test of the fast tier runs a cluster. The test holds the guard until its end.
pub(crate) fn fast_tier() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A cluster for a test that counts restarts. An unoptimized process on a busy machine can be silent for seconds, and the failure
/// detector would rightly move its tasks. A killed process is still noticed, by its closed connections.
pub(crate) fn stall_tolerant_cluster() -> ClusterBuilder {
    if is_optimized() {
        return crate::cluster();
    }
    crate::cluster()
        .config("heartbeat.timeout", "10 min")
        // At the default rate, Raft's heartbeats alone can use all CPU time that three unoptimized JobManagers get.
        .config("jobmanager.raft.heartbeat-interval", "400 ms")
        .config("jobmanager.raft.election-timeout.min", "2 s")
        .config("jobmanager.raft.election-timeout.max", "3 s")
}

/// Records per second for a job that must keep up with its source.
pub(crate) fn sustainable_rate() -> &'static str {
    if is_optimized() { "20000" } else { "1000" }
}
