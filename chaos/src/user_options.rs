//! Applies the user's configuration to a scenario: `-D` overrides the scenario, which overrides the file of `--config`.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_commands::args::{ChaosRun, Global};
use perennial_types::config::{Origin, options};
use perennial_types::{Configuration, parse_duration};

use crate::scenario::{Scenario, describe_options};

/// Prefixes of the options that name an installation's addresses, files and credentials, which a test must not use.
const OF_INSTALLATION: &[&str] = &[
    "client.endpoints",
    "client.token-file",
    "env.",
    "execution.checkpointing.dir",
    "execution.checkpointing.savepoint-dir",
    "execution.state-recovery.path",
    "historyserver.",
    "io.tmp.dirs",
    "jobmanager.archive.",
    "jobmanager.backup.",
    "jobmanager.bind-host",
    "jobmanager.blobs.dir",
    "jobmanager.data-dir",
    "jobmanager.raft.join",
    "jobmanager.raft.peers",
    "jobmanager.resource-id",
    "jobmanager.rpc.",
    "log.format",
    "log.stderr",
    "metrics.reporter.",
    "pipeline.classpaths",
    "pipeline.job-id",
    "process.working-dir",
    "resourcemanager.provider.",
    "rest.address",
    "rest.bind-",
    "rest.port",
    "s3.",
    "security.",
    "slotmanager.",
    "taskmanager.bind-host",
    "taskmanager.data.",
    "taskmanager.host",
    "taskmanager.jobmanagers",
    "taskmanager.resource-id",
    "taskmanager.rpc.",
];

/// Steps and checks expect two checkpoints within 30 s.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Whether the command configures the cluster. An existing cluster or a compose file has its own configuration.
pub(crate) fn configures_cluster(options: &ChaosRun) -> bool {
    options.cluster.is_empty() && options.compose.is_none()
}

pub(crate) struct UserOptions {
    config: Configuration,
    /// A file that was found without being named configures only the job, as it does for any client.
    has_named_file: bool,
    configures_cluster: bool,
}

/// A scenario with the user's options.
pub(crate) struct Configured {
    pub(crate) scenario: Scenario,
    pub(crate) applied: BTreeMap<String, String>,
    /// The keys of the other options, by reason.
    omitted: BTreeMap<&'static str, Vec<&'static str>>,
}

impl UserOptions {
    pub(crate) fn new(config: Configuration, global: &Global, options: &ChaosRun) -> Self {
        let has_named_file = global.config.is_some() || global.config_dir.is_some();
        Self { config, has_named_file, configures_cluster: configures_cluster(options) }
    }

    pub(crate) fn apply(&self, scenario: &Scenario) -> Configured {
        let mut result = Configured { scenario: scenario.clone(), applied: BTreeMap::new(), omitted: BTreeMap::new() };
        let of_jobs = self.config.of_jobs();
        let mut of_scenario = scenario.file.cluster.process_options();
        of_scenario.extend(scenario.file.load.job_options());
        for (option, value, origin) in self.config.effective().filter(|(.., origin)| **origin != Origin::Default) {
            let key = option.key;
            let (is_flag, is_of_job) = (matches!(origin, Origin::Flag(_)), of_jobs.contains_key(key));
            let is_of_installation =
                OF_INSTALLATION.iter().any(|prefix| key.starts_with(prefix)) && !(is_flag && is_of_job);
            let is_for_client = !self.configures_cluster && (is_of_installation || key.starts_with("client."));
            if is_for_client || !(is_flag || is_of_job || (self.has_named_file && self.configures_cluster)) {
                continue;
            }
            let reason = if is_of_installation {
                "the test cluster has its own addresses and files, and no credentials"
            } else if !is_of_job && !self.configures_cluster {
                "the cluster has its own configuration"
            } else if [options::TASKMANAGER_SLOTS.key, options::PARALLELISM_DEFAULT.key].contains(&key) {
                "the scenario sets slots and parallelism"
            } else if key == options::CHECKPOINTING_INTERVAL.key && !is_testable_interval(value) {
                "the checks need a checkpoint at least every 10 s"
            } else if !is_flag && of_scenario.get(key).is_some_and(|other| other != value) {
                "only -D overrides the scenario"
            } else {
                let file = &mut result.scenario.file;
                let target = if is_of_job { &mut file.load.options } else { &mut file.cluster.options };
                target.insert(key.to_owned(), value.to_owned());
                result.applied.insert(key.to_owned(), value.to_owned());
                continue;
            };
            result.omitted.entry(reason).or_default().push(key);
        }
        result
    }
}

fn is_testable_interval(value: &str) -> bool {
    parse_duration(value).is_ok_and(|interval| !interval.is_zero() && interval <= CHECKPOINT_INTERVAL_MAX)
}

impl Configured {
    /// Lines that say which of the user's options are tested, and which are not.
    pub(crate) fn describe(&self) -> Vec<String> {
        let applied =
            (!self.applied.is_empty()).then(|| format!("from your configuration: {}", describe_options(&self.applied)));
        let omitted =
            self.omitted.iter().map(|(reason, keys)| format!("not applied, because {reason}: {}", keys.join(", ")));
        applied.into_iter().chain(omitted).collect()
    }
}

#[cfg(test)]
mod tests {
    use perennial_config::Loader;

    use super::*;

    fn user(file: &str, flags: &[&str]) -> UserOptions {
        let mut loader = Loader::new();
        loader.file("config.yaml", file);
        flags.iter().for_each(|flag| loader.flag(flag));
        UserOptions { config: loader.finish().unwrap().config, has_named_file: true, configures_cluster: true }
    }

    fn scenario() -> Scenario {
        let text = "about: x\nsteps: [heal]\ncluster: {options: {heartbeat.timeout: 7s, heartbeat.interval: 2s}}";
        Scenario::parse("x", text).unwrap()
    }

    #[test]
    fn flags_override_the_scenario_which_overrides_the_file() {
        let file = "heartbeat.interval: 3s\nslot.request.timeout: 9s";
        let result = user(file, &["heartbeat.timeout=20s", "execution.checkpointing.interval=1s"]).apply(&scenario());
        assert_eq!(
            describe_options(&result.scenario.file.cluster.options),
            "heartbeat.interval=2s, heartbeat.timeout=20s, slot.request.timeout=9s"
        );
        assert_eq!(describe_options(&result.scenario.file.load.job_options()), "execution.checkpointing.interval=1s");
        assert_eq!(result.describe()[1], "not applied, because only -D overrides the scenario: heartbeat.interval");
    }

    #[test]
    fn options_that_cannot_be_tested_are_named() {
        let file = "execution.checkpointing.dir: /production\njobmanager.data-dir: /data\nparallelism.default: 9";
        let result = user(file, &["rest.port=1", "execution.checkpointing.interval=1min"]).apply(&scenario());
        assert_eq!((result.applied.len(), result.omitted.values().flatten().count()), (0, 5));
    }

    #[test]
    fn an_unnamed_file_or_an_existing_cluster_leaves_only_job_options() {
        let file = "slot.request.timeout: 9s\npipeline.name: mine";
        let unnamed = UserOptions { has_named_file: false, ..user(file, &[]) }.apply(&scenario());
        assert_eq!(unnamed.describe(), ["from your configuration: pipeline.name=mine"]);
        let existing = UserOptions { configures_cluster: false, ..user(file, &["heartbeat.timeout=20s"]) };
        let existing = existing.apply(&scenario());
        assert_eq!(existing.applied, unnamed.applied);
        assert!(existing.describe()[1].ends_with("its own configuration: heartbeat.timeout"));
    }

    #[test]
    fn every_option_for_a_location_belongs_to_the_installation() {
        let ends = ["dir", "dirs", "path", "file", "host", "address", "port", "command"];
        for key in options::all().map(|option| option.key).filter(|key| ends.iter().any(|end| key.ends_with(end))) {
            assert!(OF_INSTALLATION.iter().any(|prefix| key.starts_with(prefix)), "{key}");
        }
    }
}
