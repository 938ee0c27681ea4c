//! What a TaskManager is told by its configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use perennial_base::memory;
use perennial_rpc::executor::StateSpec;
use perennial_types::config::options;
use perennial_types::{Configuration, with_port};

use crate::host::Host;

/// Options of the TaskManager that its executors need too. What a job sets wins.
const EXECUTOR_KEYS: [&str; 5] = ["taskmanager.", "executor.", "execution.buffer-timeout.", "heartbeat.", "s3."];

/// Options that executors get as a [`StateSpec`].
const MEMORY_KEYS: [&str; 2] = ["taskmanager.memory.managed.", "taskmanager.memory.process."];

/// Options that executors have from the TaskManager alone: a job does not say whom they believe, and files lie elsewhere on
/// other machines.
const SECURITY_KEYS: [&str; 3] = ["security.ssl.dir", "security.ssl.internal.", "taskmanager.data.ssl."];

/// The options of one TaskManager, read once.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// `taskmanager.resource-id`, when it is set.
    pub(crate) resource_id: Option<String>,
    /// `process.working-dir`, when it is set.
    pub(crate) working_dir: Option<PathBuf>,
    /// `io.tmp.dirs`.
    pub(crate) tmp_dir: PathBuf,
    /// Number of slots.
    pub(crate) slots: u32,
    /// Name or address under which the executors are reached.
    pub(crate) host: Host,
    /// Address their data ports listen on.
    pub(crate) bind_host: String,
    /// First data port that executors listen on; 0 takes free ones.
    pub(crate) data_port: u16,
    /// The port by which others reach the first one.
    data_port_told: u16,
    /// `taskmanager.memory.segment-size`, in bytes.
    pub(crate) segment_bytes: u64,
    /// JobManagers to dial, `host:port`, without doubles.
    pub(crate) jobmanagers: Vec<String>,
    /// `heartbeat.interval`.
    pub(crate) heartbeat_interval: Duration,
    /// `heartbeat.timeout`.
    pub(crate) heartbeat_timeout: Duration,
    /// `taskmanager.registration.timeout`.
    pub(crate) registration_timeout: Duration,
    /// `task.cancellation.timeout`.
    pub(crate) cancellation_timeout: Duration,
    /// `executor.start-timeout`.
    pub(crate) start_timeout: Duration,
    /// `taskmanager.artifact-cache.max-size`, in bytes.
    pub(crate) artifact_cache_bytes_max: u64,
    /// Total memory of the TaskManager, and the part of it that is for state.
    pub(crate) memory_bytes: u64,
    pub(crate) managed_bytes: u64,
    /// Options that executors get below those of their job.
    executor_config: BTreeMap<String, String>,
}

impl Settings {
    /// Reads the options. Asks the system which of its addresses faces the JobManagers, unless `taskmanager.host` says.
    pub(crate) async fn read(config: &Configuration) -> Self {
        let jobmanagers = jobmanagers(config);
        let bind_host = config.get(&options::TASKMANAGER_BIND_HOST).unwrap_or_else(|| "127.0.0.1".to_owned());
        let host = Host::find(config.get(&options::TASKMANAGER_HOST), &bind_host, &jobmanagers).await;
        let data_port_told = config.get(&options::TASKMANAGER_DATA_PORT);
        let ours = |key: &str| EXECUTOR_KEYS.iter().any(|prefix| key.starts_with(prefix)) || is_about_security(key);
        let memory_bytes = total_bytes(config, memory::available());
        Self {
            memory_bytes,
            managed_bytes: managed_bytes(config, memory_bytes),
            resource_id: config.get(&options::TASKMANAGER_RESOURCE_ID),
            working_dir: config.get(&options::PROCESS_WORKING_DIR).map(PathBuf::from),
            tmp_dir: PathBuf::from(config.get(&options::IO_TMP_DIRS)),
            slots: config.get(&options::TASKMANAGER_SLOTS).get(),
            host,
            bind_host,
            data_port: config.get(&options::TASKMANAGER_DATA_BIND_PORT).unwrap_or(data_port_told),
            data_port_told,
            segment_bytes: config.get(&options::NETWORK_SEGMENT_SIZE).0,
            jobmanagers,
            heartbeat_interval: config.get(&options::HEARTBEAT_INTERVAL).max(Duration::from_millis(1)),
            heartbeat_timeout: config.get(&options::HEARTBEAT_TIMEOUT),
            registration_timeout: config.get(&options::TASKMANAGER_REGISTRATION_TIMEOUT),
            cancellation_timeout: config.get(&options::TASK_CANCELLATION_TIMEOUT),
            start_timeout: config.get(&options::EXECUTOR_START_TIMEOUT),
            artifact_cache_bytes_max: config.get(&options::TASKMANAGER_ARTIFACT_CACHE_SIZE).0,
            executor_config: config.overrides().into_iter().filter(|(key, _)| ours(key)).collect(),
        }
    }

    /// The port by which others reach an executor that listens on `port`: the two ranges have the same order.
    pub(crate) fn port_told(&self, port: u16) -> u16 {
        if self.data_port == 0 || self.data_port_told == 0 {
            return port;
        }
        self.data_port_told.wrapping_add(port.wrapping_sub(self.data_port))
    }

    /// What an executor is told: the options of its job over those of this TaskManager.
    pub(crate) fn executor_config(&self, job: BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut config = self.executor_config.clone();
        config.extend(job.into_iter().filter(|(key, _)| !is_about_security(key)));
        config.retain(|key, _| !MEMORY_KEYS.iter().any(|prefix| key.starts_with(prefix)));
        config
    }

    /// What the state of an executor's slots may take, which spill into this directory.
    pub(crate) fn state_spec(&self, dir: PathBuf) -> StateSpec {
        let slots = u64::from(self.slots);
        StateSpec {
            dir,
            managed_bytes: self.managed_bytes / slots,
            resident_bytes: self.memory_bytes.max(self.managed_bytes) / slots,
        }
    }
}

/// `available` is 0 if the system does not report it.
fn total_bytes(config: &Configuration, available: u64) -> u64 {
    let configured = config.get(&options::PROCESS_MEMORY_SIZE).map(|size| size.0);
    configured.into_iter().chain([available]).filter(|bytes| *bytes > 0).min().unwrap_or(u64::MAX)
}

/// Flink's users set the size or the fraction to 0 for state that is all in memory. Here the default comes closest to that.
fn managed_bytes(config: &Configuration, memory_bytes: u64) -> u64 {
    let fraction = Some(config.get(&options::MANAGED_MEMORY_FRACTION)).filter(|fraction| *fraction > 0.0);
    let fraction = fraction.unwrap_or_else(|| Configuration::new().get(&options::MANAGED_MEMORY_FRACTION));
    let size = config.get(&options::MANAGED_MEMORY_SIZE).map(|size| size.0).filter(|bytes| *bytes > 0);
    size.unwrap_or((memory_bytes as f64 * fraction.min(1.0)) as u64)
}

fn is_about_security(key: &str) -> bool {
    SECURITY_KEYS.iter().any(|prefix| key.starts_with(prefix))
}

/// `taskmanager.jobmanagers`, else `jobmanager.raft.peers` without their names, else the one JobManager.
fn jobmanagers(config: &Configuration) -> Vec<String> {
    let mut addresses = config.get(&options::TASKMANAGER_JOBMANAGERS);
    if addresses.is_empty() {
        addresses = config.get(&options::JOBMANAGER_RAFT_PEERS);
    }
    if addresses.is_empty() {
        let host = config.get(&options::JOBMANAGER_RPC_ADDRESS);
        addresses.push(with_port(&host, config.get(&options::JOBMANAGER_RPC_PORT)));
    }
    let mut distinct: Vec<String> = Vec::new();
    for address in addresses {
        let address = address.split_once('=').map_or(address.as_str(), |(_, address)| address.trim());
        let address = address.rsplit_once(':').map_or_else(|| address.to_owned(), |(host, port)| with_port(host, port));
        if !distinct.contains(&address) {
            distinct.push(address);
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    fn config(values: &[(&str, &str)]) -> Configuration {
        let mut config = Configuration::new();
        for (key, value) in values {
            config.set(key, value, Origin::Flag((*key).to_owned())).unwrap();
        }
        config
    }

    #[test]
    fn jobmanagers_come_from_the_most_specific_option() {
        let one = ("jobmanager.rpc.address", "jm");
        let peers = ("jobmanager.raft.peers", "a=jm-1:6123, jm-2:6123,b=jm-1:6123");
        let direct = ("taskmanager.jobmanagers", "x:1;y:2");
        assert_eq!(jobmanagers(&config(&[one])), ["jm:6123"]);
        assert_eq!(jobmanagers(&config(&[one, peers])), ["jm-1:6123", "jm-2:6123"]);
        assert_eq!(jobmanagers(&config(&[one, peers, direct])), ["x:1", "y:2"]);
        assert_eq!(jobmanagers(&config(&[("jobmanager.rpc.address", "fd00::1")])), ["[fd00::1]:6123"]);
        let peers = ("jobmanager.raft.peers", "a=fd00::1:6123,b=[fd00::2]:6123");
        assert_eq!(jobmanagers(&config(&[peers])), ["[fd00::1]:6123", "[fd00::2]:6123"]);
    }

    #[tokio::test]
    async fn a_local_jobmanager_is_faced_from_the_loopback_address() {
        let settings = Settings::read(&config(&[("taskmanager.jobmanagers", "127.0.0.1:6123")])).await;
        assert_eq!(settings.host.get(), "127.0.0.1");
    }

    #[test]
    fn memory_for_state_is_a_size_or_else_a_fraction() {
        let (size, fraction) = (options::MANAGED_MEMORY_SIZE.key, options::MANAGED_MEMORY_FRACTION.key);
        let table: [(&[(&str, &str)], u64); 4] = [
            (&[], 8000),
            (&[(fraction, "0.5")], 5000),
            (&[(fraction, "0.5"), (size, "1 kb")], 1024),
            (&[(fraction, "0"), (size, "0")], 8000),
        ];
        for (options, bytes) in table {
            assert_eq!(managed_bytes(&config(options), 10_000), bytes, "{options:?}");
        }
    }

    /// A released executor ends at an option that it does not know.
    #[tokio::test]
    async fn executors_get_their_memory_beside_the_options() {
        let options = [("taskmanager.memory.managed.size", "4 kb"), ("taskmanager.numberOfTaskSlots", "4")];
        let settings = Settings::read(&config(&options)).await;
        assert_eq!(settings.state_spec(PathBuf::new()).managed_bytes, 1024);
        assert!(settings.executor_config(BTreeMap::new()).keys().all(|key| !key.contains("managed")));
    }

    #[tokio::test]
    async fn executors_get_the_options_that_concern_them() {
        let settings = Settings::read(&config(&[
            ("taskmanager.memory.segment-size", "32 kb"),
            ("taskmanager.host", "here"),
            ("parallelism.default", "4"),
        ]))
        .await;
        assert_eq!(settings.host.get(), "here");
        assert!(settings.executor_config.contains_key("taskmanager.memory.segment-size"));
        assert!(!settings.executor_config.contains_key("parallelism.default"));
    }

    #[tokio::test]
    async fn the_process_size_bounds_the_memory_for_state() {
        let config = config(&[("taskmanager.memory.process.size", "10m"), ("taskmanager.numberOfTaskSlots", "2")]);
        assert_eq!([0, 1 << 20, 1 << 30].map(|available| total_bytes(&config, available) >> 20), [10, 1, 10]);
        let settings = Settings::read(&config).await;
        let spec = settings.state_spec(PathBuf::new());
        assert_eq!((spec.managed_bytes, spec.resident_bytes), (4 << 20, 5 << 20));
        let passed = settings.executor_config(config.overrides());
        assert!(!passed.contains_key("taskmanager.memory.process.size"), "released executors reject it");
    }
}
