//! Timeouts between the processes of a cluster follow `heartbeat.timeout`.
//!
//! Their constants suit its default. Raising the option says that a healthy process may be silent for longer, so its connections must
//! stay open for longer too.

use std::sync::OnceLock;
use std::time::Duration;

use perennial_types::Configuration;
use perennial_types::config::options;

/// Like the identity, it holds for all connections of a process. Never set in clients, which retry elsewhere.
static EXTENSION: OnceLock<Duration> = OnceLock::new();

const REPLICA_EXTENSION_MAX: Duration = Duration::from_secs(10);

/// Sets `heartbeat.timeout` for this process, once, before it listens or connects.
pub fn set_heartbeat_timeout(timeout: Duration) {
    _ = EXTENSION.set(extension(timeout));
}

/// The time to wait for another process of the cluster: `default`, or more if `heartbeat.timeout` was raised.
pub fn peer_timeout(default: Duration) -> Duration {
    default.saturating_add(EXTENSION.get().copied().unwrap_or_default())
}

/// The same for a file transfer. It grows only a little, because another JobManager is tried when it expires.
pub fn replica_timeout(default: Duration) -> Duration {
    peer_timeout(default).min(default.saturating_add(REPLICA_EXTENSION_MAX))
}

/// A silent connection is closed after four fifths of the heartbeat timeout, which leaves time to connect again.
fn extension(heartbeat_timeout: Duration) -> Duration {
    heartbeat_timeout.saturating_sub(Configuration::default().get(&options::HEARTBEAT_TIMEOUT)) / 5 * 4
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::KEEP_ALIVE;

    #[test]
    fn only_a_raised_heartbeat_timeout_keeps_silent_connections_longer() {
        for (heartbeat, closed_after) in [(1, 4), (5, 4), (10, 8), (60, 48)] {
            assert_eq!(2 * KEEP_ALIVE + extension(Duration::from_secs(heartbeat)), Duration::from_secs(closed_after));
        }
    }
}
