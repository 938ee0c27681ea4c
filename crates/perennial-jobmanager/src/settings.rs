//! The options of a JobManager, read once.

pub(crate) mod job_defaults;

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_blobs::BlobHandle;
use perennial_coordination::checkpoint;
use perennial_coordination::job::Patience;
use perennial_coordination::restart_strategy::Policy;
use perennial_diagnosis::AutoscalerSettings;
use perennial_meta::StateReader;
use perennial_rpc::taskmanager::PULSE_INTERVAL;
use perennial_rpc::transport::peer_timeout;
use perennial_storage::StorageResolver;
use perennial_types::config::{
    AUTOSCALER_OPTIONS, CheckpointingMode, ConfigOption, ExternalizedCheckpointRetention, Origin, options,
};
use perennial_types::{Configuration, JobGraph, Location, PlanRequest};
use tracing::warn;

use crate::checkpoints::{Check, InCluster};
use crate::failure_detector::FailureDetectorHandle;
use crate::provisioning::Provisioning;

/// Time a TaskManager has for a command beyond `executor.start-timeout`: fetching the artifact is part of starting.
const COMMAND_MARGIN: Duration = Duration::from_secs(60);

/// What the options of object stores begin with. They are of each process and no job's: a secret among them is neither in the log nor
/// on the way to a TaskManager, which has its own for its executors.
pub(crate) const STORE_OPTIONS: &str = "s3.";

/// Prefixes of options that jobs are not given. A compiled job refuses to start with a key that its version does not know.
const PROCESS_OPTIONS: [&str; 7] = [
    STORE_OPTIONS,
    "jobmanager.backup.",
    "jobmanager.deployments.",
    "resourcemanager.",
    "slotmanager.",
    "sql-gateway.",
    options::PROCESS_MEMORY_SIZE.key,
];

/// What the parts of a JobManager need to know.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) patience: Patience,
    pub(crate) heartbeat_timeout: Duration,
    pub(crate) failure_detector: FailureDetectorHandle,
    /// `None` if the links between TaskManagers are not probed.
    pub(crate) link_probe_interval: Option<Duration>,
    /// `None` for a standalone cluster.
    pub(crate) provisioning: Option<Provisioning>,
    /// `jobmanager.backup.drill`.
    pub(crate) is_drill: bool,
    /// Whether `jobmanager.raft.peers` is empty.
    pub(crate) is_single: bool,
    /// After this a command counts as failed.
    pub(crate) command_deadline: Duration,
    /// Ended jobs that stay listed.
    pub(crate) jobs_kept: usize,
    /// How long they do.
    pub(crate) job_expiration: Duration,
    /// Limits of the SQL gateway.
    pub(crate) sql_gateway: SqlGatewayLimits,
    /// Failures of a job that are remembered.
    pub(crate) exceptions_kept: u32,
    /// Checkpoints of a job that are shown after their end.
    pub(crate) checkpoints_shown: u32,
    pub(crate) artifact_bytes_max: u64,
    /// What was set for the cluster and concerns jobs: they see it below their own options.
    pub(crate) cluster_options: BTreeMap<String, String>,
    /// Whether a deployment retains only the last checkpoint that no job has continued from.
    pub(crate) prunes_deployment_checkpoints: bool,
    /// Where checkpoints and savepoints may lie.
    pub(crate) resolver: StorageResolver,
    /// The files of those that the cluster keeps.
    pub(crate) blobs: BlobHandle,
}

impl Settings {
    pub(crate) fn new(
        config: &Configuration,
        state: StateReader,
        blobs: BlobHandle,
        provisioning: Option<Provisioning>,
    ) -> Self {
        let heartbeat_timeout = config.get(&options::HEARTBEAT_TIMEOUT);
        let is_drill = config.get(&options::JOBMANAGER_BACKUP_DRILL);
        Self {
            patience: Patience {
                slots: config.get(&options::SLOT_REQUEST_TIMEOUT),
                // A TaskManager that is alive comes to a new leader within this time; also one whose process has to be
                // started again first.
                reconciliation: heartbeat_timeout,
            },
            heartbeat_timeout,
            failure_detector: FailureDetectorHandle::new(heartbeat_timeout, suspicion_timeout(config)),
            link_probe_interval: Some(config.get(&options::LINK_PROBE_INTERVAL)).filter(|interval| !interval.is_zero()),
            provisioning: provisioning.filter(|_| !is_drill),
            is_drill,
            is_single: config.get(&options::JOBMANAGER_RAFT_PEERS).is_empty(),
            command_deadline: config.get(&options::EXECUTOR_START_TIMEOUT) + peer_timeout(COMMAND_MARGIN),
            jobs_kept: config.get(&options::JOBSTORE_MAX_CAPACITY) as usize,
            sql_gateway: SqlGatewayLimits::new(config),
            job_expiration: config.get(&options::JOBSTORE_EXPIRATION_TIME),
            exceptions_kept: config.get(&options::WEB_EXCEPTION_HISTORY_SIZE).get(),
            checkpoints_shown: config.get(&options::WEB_CHECKPOINTS_HISTORY),
            artifact_bytes_max: config.get(&options::REST_MAX_CONTENT_LENGTH).0,
            cluster_options: cluster_options(config),
            prunes_deployment_checkpoints: config.get(&options::DEPLOYMENTS_PRUNE_CHECKPOINTS),
            resolver: StorageResolver::new(config).with_cluster(InCluster::new(state, blobs.clone())),
            blobs,
        }
    }

    /// Options of a job: the cluster's, over them those given at submission, over them those the job set itself.
    pub(crate) fn effective_config(&self, plan: &PlanRequest, graph: &JobGraph) -> BTreeMap<String, String> {
        let mut config = self.cluster_options.clone();
        config.extend(plan.config.clone());
        config.extend(graph.config.clone());
        config
    }

    /// Gives a new job its [defaults](job_defaults) for checkpoints and restarts.
    pub(crate) fn add_job_defaults(&self, plan: &PlanRequest, graph: &mut JobGraph, origin: job_defaults::Origin) {
        job_defaults::apply(&self.effective_config(plan, graph), graph, origin);
    }

    /// Whether a job has one of the options that accept a risk.
    pub(crate) fn allows(&self, option: &ConfigOption<bool>, plan: &PlanRequest, graph: &JobGraph) -> bool {
        options_of(&self.effective_config(plan, graph), option.key).get(option)
    }

    /// How a job is compared with the checkpoint that it starts from.
    pub(crate) fn restore_check(&self, plan: &PlanRequest, graph: &JobGraph) -> Check {
        let accepts = self.allows(&options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT, plan, graph);
        if accepts { Check::StateOnly } else { Check::Final }
    }

    /// The external directory of all jobs' checkpoints that the options of a job name, if they name one.
    pub(crate) fn external_directory(&self, plan: &PlanRequest, graph: &JobGraph) -> Option<Location> {
        let named = self.effective_config(plan, graph).remove(options::CHECKPOINTING_DIR.key)?;
        Some(Location::new(named).trimmed()).filter(|directory| !directory.is_cluster())
    }

    /// A client with the configuration of the cluster sends what that says. The directory is the cluster's then and not the job's, which
    /// follows the cluster to another one.
    pub(crate) fn drop_cluster_directory(&self, plan: &mut PlanRequest) {
        let directory = options::CHECKPOINTING_DIR.key;
        if plan.config.get(directory) == self.cluster_options.get(directory) {
            plan.config.remove(directory);
        }
    }

    /// How a job with these options takes checkpoints.
    pub(crate) fn checkpointing(&self, plan: &PlanRequest, graph: &JobGraph) -> Checkpointing {
        checkpointing(&self.effective_config(plan, graph))
    }
}

/// The `sql-gateway.*` options.
#[derive(Debug, Clone)]
pub(crate) struct SqlGatewayLimits {
    pub(crate) sessions_max: usize,
    pub(crate) queries_max: usize,
    pub(crate) session_timeout: Duration,
    pub(crate) query_timeout: Duration,
    pub(crate) slot_timeout: Duration,
}

impl SqlGatewayLimits {
    fn new(config: &Configuration) -> Self {
        let or_never = |timeout: Duration| if timeout.is_zero() { Duration::MAX } else { timeout };
        Self {
            sessions_max: config.get(&options::SQL_GATEWAY_SESSIONS_MAX) as usize,
            queries_max: config.get(&options::SQL_GATEWAY_QUERIES_MAX) as usize,
            session_timeout: or_never(config.get(&options::SQL_GATEWAY_SESSION_IDLE_TIMEOUT)),
            query_timeout: or_never(config.get(&options::SQL_GATEWAY_QUERY_IDLE_TIMEOUT)),
            slot_timeout: config.get(&options::SQL_GATEWAY_QUERY_SLOT_TIMEOUT),
        }
    }
}

/// Whoever raises `heartbeat.timeout` expects long silences, so the default follows it. Less than two pulses would suspect everybody.
fn suspicion_timeout(config: &Configuration) -> Option<Duration> {
    match config.get(&options::SUSPICION_TIMEOUT) {
        Some(Duration::ZERO) => None,
        Some(timeout) => Some(timeout.max(2 * PULSE_INTERVAL)),
        None => Some((config.get(&options::HEARTBEAT_TIMEOUT) / 25 * 2).max(4 * PULSE_INTERVAL)),
    }
}

fn cluster_options(config: &Configuration) -> BTreeMap<String, String> {
    let mut options = config.overrides();
    options.retain(|key, _| !PROCESS_OPTIONS.iter().any(|prefix| key.starts_with(prefix)));
    options
}

/// Options below `prefix` that a job has. One that does not make sense was set by the job itself, after it was planned: it is
/// named in the log, and its default holds.
fn options_of(job: &BTreeMap<String, String>, prefix: &str) -> Configuration {
    let mut config = Configuration::new();
    for (key, value) in job.iter().filter(|(key, _)| key.starts_with(prefix)) {
        if let Err(error) = config.set(key, value, Origin::Flag("job".to_owned())) {
            warn!(%error, "an option of the job is ignored");
        }
    }
    config
}

/// How a job's checkpoints are taken and kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checkpointing {
    pub(crate) when: checkpoint::Settings,
    pub(crate) mode: CheckpointingMode,
    /// Completed checkpoints that are kept.
    pub(crate) retained: u32,
    /// Whether they stay when the job has ended.
    pub(crate) externalized: ExternalizedCheckpointRetention,
    /// Directory of all jobs' checkpoints.
    pub(crate) directory: Location,
    /// Directory of savepoints that are asked for without one.
    pub(crate) savepoint_directory: Option<String>,
}

/// What a job's options say of checkpoints. Without a directory, they go to the cluster's store.
pub(crate) fn checkpointing(job: &BTreeMap<String, String>) -> Checkpointing {
    let config = options_of(job, "execution.checkpointing.");
    Checkpointing {
        when: checkpoint::Settings::new(&config),
        mode: config.get(&options::CHECKPOINTING_MODE),
        retained: config.get(&options::CHECKPOINTING_RETAINED).get(),
        externalized: config.get(&options::CHECKPOINTING_EXTERNALIZED),
        directory: config.get(&options::CHECKPOINTING_DIR).map_or_else(Location::cluster, Location::new),
        savepoint_directory: config.get(&options::SAVEPOINT_DIR),
    }
}

/// Makes checkpoints in the cluster's store incremental, unless the option is set. The leader passes this default to the executors, so
/// it also applies to jobs that were compiled against an older release.
pub(crate) fn default_to_incremental(job: &mut BTreeMap<String, String>) {
    if job.get(options::CHECKPOINTING_DIR.key).is_none_or(|directory| Location::new(directory).is_cluster()) {
        job.entry(options::CHECKPOINTING_INCREMENTAL.key.to_owned()).or_insert_with(|| true.to_string());
    }
}

/// Whether a restored job may run only if the backup has a checkpoint of it: its later checkpoints may be lost with the cluster, and
/// it does not accept duplicates. `recorded` is its checkpoint directory in the log, if it had begun a checkpoint.
pub(crate) fn needs_backed_up_checkpoint(job: &BTreeMap<String, String>, recorded: Option<&Location>) -> bool {
    let config = options_of(job, "execution.");
    checkpoint::Settings::new(&config).interval.is_some()
        && recorded.is_none_or(Location::is_cluster)
        && !config.get(&options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT)
}

/// How a job is autoscaled, if at all. Its executable never sees the options given at submission, so their precedence is applied here.
pub(crate) fn autoscaling(
    job: &BTreeMap<String, String>,
    submitted: &BTreeMap<String, String>,
) -> Option<AutoscalerSettings> {
    let config = options_of(&job.clone().into_iter().chain(submitted.clone()).collect(), AUTOSCALER_OPTIONS);
    config.get(&options::AUTOSCALER_ENABLED).then(|| AutoscalerSettings::new(&config))
}

/// The restart strategy that a job's options name; `checkpoints` says whether it takes any.
pub(crate) fn restart_policy(job: &BTreeMap<String, String>, checkpoints: bool) -> Policy {
    let restarts_failed_tasks = checkpoints && job_defaults::attempts_without_progress(job) != Some(0);
    Policy::new(&options_of(job, "restart-strategy."), restarts_failed_tasks)
}

#[cfg(test)]
mod tests {
    use perennial_coordination::restart_strategy::Backoff;

    use super::*;

    #[test]
    fn the_policy_is_what_the_jobs_options_say_and_flinks_defaults_hold_for_the_rest() {
        let policy = |options: &[(&str, &str)]| {
            let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            restart_policy(&options.collect(), false)
        };
        assert_eq!(policy(&[]), Policy::LossesOnly(Backoff::default()));
        assert_eq!(policy(&[("restart-strategy.type", "off")]), Policy::Never);
        assert_eq!(
            policy(&[("restart-strategy.type", "fixeddelay"), ("restart-strategy.fixed-delay.attempts", "7")]),
            Policy::FixedDelay { attempts: 7, delay: Duration::from_secs(1) }
        );
        assert_eq!(
            policy(&[("restart-strategy.type", "failure-rate")]),
            Policy::FailureRate { max_failures: 1, interval: Duration::from_secs(60), delay: Duration::from_secs(1) }
        );
        assert_eq!(
            policy(&[("restart-strategy.type", "exponential-delay"), ("restart-strategy.fixed-delay.delay", "soon")]),
            Policy::ExponentialDelay(Backoff::default())
        );
    }

    #[test]
    fn autoscaling_is_off_by_default_and_the_submission_overrides_the_job() {
        let enabled = |value: bool| BTreeMap::from([(options::AUTOSCALER_ENABLED.key.to_owned(), value.to_string())]);
        assert!(autoscaling(&BTreeMap::new(), &BTreeMap::new()).is_none());
        assert!(autoscaling(&enabled(true), &BTreeMap::new()).is_some());
        assert!(autoscaling(&enabled(true), &enabled(false)).is_none());
    }

    #[test]
    fn checkpoints_are_incremental_by_default_only_in_the_clusters_store() {
        let key = options::CHECKPOINTING_INCREMENTAL.key;
        for (option, expected) in [
            (None, Some("true")),
            (Some((key, "false")), Some("false")),
            (Some((options::CHECKPOINTING_DIR.key, "s3://bucket")), None),
        ] {
            let mut job = BTreeMap::from_iter(option.map(|(key, value)| (key.to_owned(), value.to_owned())));
            default_to_incremental(&mut job);
            assert_eq!(job.get(key).map(String::as_str), expected, "{option:?}");
        }
    }

    #[test]
    fn jobs_are_not_given_process_options() {
        let mut config = Configuration::new();
        for key in [options::JOBMANAGER_BACKUP_DIR.key, options::PROVIDER_COMMAND.key, options::CHECKPOINTING_DIR.key] {
            config.set(key, "/dir", Origin::Flag(key.to_owned())).unwrap();
        }
        assert_eq!(Vec::from_iter(cluster_options(&config).keys()), [options::CHECKPOINTING_DIR.key]);
    }

    /// Every key of Flink's, set to something else than its default.
    #[test]
    fn every_key_of_a_strategy_reaches_it() {
        let ms = Duration::from_millis;
        let backoff = Backoff {
            initial: ms(10),
            max: ms(20),
            multiplier: 3.0,
            reset_threshold: ms(30),
            jitter: 0.5,
            attempts_max: 4,
        };
        let fixed = Policy::FixedDelay { attempts: 5, delay: ms(40) };
        let rate = Policy::FailureRate { max_failures: 6, interval: ms(50), delay: ms(60) };
        let options = [
            ("fixed-delay.attempts", "5"),
            ("fixed-delay.delay", "40 ms"),
            ("failure-rate.max-failures-per-interval", "6"),
            ("failure-rate.failure-rate-interval", "50 ms"),
            ("failure-rate.delay", "60 ms"),
            ("exponential-delay.initial-backoff", "10 ms"),
            ("exponential-delay.max-backoff", "20 ms"),
            ("exponential-delay.backoff-multiplier", "3"),
            ("exponential-delay.reset-backoff-threshold", "30 ms"),
            ("exponential-delay.jitter-factor", "0.5"),
            ("exponential-delay.attempts-before-reset-backoff", "4"),
        ];
        let mut options: BTreeMap<String, String> =
            options.into_iter().map(|(key, value)| (format!("restart-strategy.{key}"), value.to_owned())).collect();
        for (names, policy) in [
            (&["none", "off", "disable", "Disable"][..], Policy::Never),
            (&["fixed-delay", "fixeddelay"], fixed),
            (&["failure-rate", "failurerate"], rate),
            (&["exponential-delay", "exponentialdelay"], Policy::ExponentialDelay(backoff)),
        ] {
            for name in names {
                options.insert("restart-strategy.type".to_owned(), (*name).to_owned());
                assert_eq!(restart_policy(&options, true), policy, "{name}");
            }
        }
    }

    #[test]
    fn a_job_with_checkpoints_restarts_after_any_failure_unless_it_says_otherwise() {
        assert_eq!(restart_policy(&BTreeMap::new(), true), Policy::LossesAtOnce(Backoff::default()));
        let never = BTreeMap::from([("restart-strategy.type".to_owned(), "none".to_owned())]);
        assert_eq!(restart_policy(&never, true), Policy::Never);
    }

    #[test]
    fn checkpoints_are_taken_when_an_interval_is_set_and_are_where_the_job_says() {
        let none = checkpointing(&BTreeMap::new());
        assert_eq!((none.when.interval, none.retained), (None, 1));
        assert_eq!(none.directory, Location::cluster());
        let options = [
            ("execution.checkpointing.interval", "2 s"),
            ("execution.checkpointing.min-pause", "1 s"),
            ("execution.checkpointing.dir", "file:///mnt/c"),
            ("execution.checkpointing.savepoint-dir", "/mnt/s"),
            ("execution.checkpointing.mode", "AT_LEAST_ONCE"),
            ("execution.checkpointing.tolerable-failed-checkpoints", "4"),
            ("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION"),
        ];
        let options = options.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let some = checkpointing(&options);
        let (interval, min_pause) = (Some(Duration::from_secs(2)), Duration::from_secs(1));
        let failures_tolerated = 4;
        assert_eq!(
            some.when,
            checkpoint::Settings { interval, min_pause, failures_tolerated, ..checkpoint::Settings::default() }
        );
        assert_eq!(some.mode, CheckpointingMode::AtLeastOnce);
        assert_eq!((some.directory.as_str(), some.savepoint_directory.as_deref()), ("file:///mnt/c", Some("/mnt/s")));
        assert_eq!(some.externalized, ExternalizedCheckpointRetention::RetainOnCancellation);
    }
}
