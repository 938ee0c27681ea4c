//! Draws the cluster and the workload of a case from a seed.

use std::fmt::Display;

use perennial_examples::verified_graph::Graph;
use perennial_types::ByteSize;

use super::case::{Case, Part, Section};
use super::faults::{self, Cluster};
use super::pause;
use crate::Random;

/// None of them gives up, or waits for longer than a step does.
const RESTART_STRATEGIES: [(&str, [&str; 2]); 3] = [
    ("fixed-delay", ["attempts: 1000000", "delay: 200ms"]),
    ("failure-rate", ["max-failures-per-interval: 1000", "delay: 500ms"]),
    ("exponential-delay", ["initial-backoff: 100ms", "max-backoff: 2s"]),
];

/// With these the autoscaler decides several times in a run, and a light job is busy enough to grow.
const AUTOSCALER: [(&str, &str); 6] = [
    ("stabilization.interval", "2s"),
    ("metrics.window", "5s"),
    ("scale-down.interval", "0s"),
    ("utilization.min", "\"0.05\""),
    ("utilization.target", "\"0.1\""),
    ("utilization.max", "\"0.15\""),
];

/// Jobs that share the cluster, with their arguments. Each takes one slot.
const NEIGHBOURS: [(&str, &str); 5] = [
    ("keyed_count", "--rate 1000 --keys 50000"),
    ("slow_sink", "--rate 1000"),
    ("failing", "--how panic"),
    ("failing", "--how abort"),
    ("stubborn", ""),
];

/// What cases may contain, given the command line and this machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Space {
    pub(super) has_user_job: bool,
    pub(super) has_network: bool,
    pub(super) has_disks: bool,
    pub(super) has_strace: bool,
    pub(super) has_seccomp: bool,
    pub(super) has_cc: bool,
    pub(super) max_memory: ByteSize,
    pub(super) max_disk: ByteSize,
}

pub(super) fn case(seed: u64, space: &Space) -> Case {
    let random = &mut Random::new(seed);
    let mut cluster = Cluster {
        jobmanagers: random.one_of(&[1, 3, 3, 3, 3, 3, 3, 5]),
        taskmanagers: random.one_of(&[1, 2, 2, 2, 3, 3]),
        slots: 0,
        max_parallelism: random.one_of(&[2, 3, 4]),
        has_external_storage: random.percent(20),
        has_neighbour: random.percent(40),
        autoscales: random.percent(10),
        suspects: random.percent(50),
    };
    cluster.slots = cluster.slots_needed().div_ceil(cluster.taskmanagers) + random.one_of(&[0, 1, 2, 2]);
    let has_large_state = random.percent(25) && !cluster.has_external_storage && !space.has_user_job;
    let (strategy, settings) = random.one_of(&RESTART_STRATEGIES);
    let mut fixed = vec![
        setting(Section::Cluster, "jobmanagers", cluster.jobmanagers),
        setting(Section::Cluster, "taskmanagers", cluster.taskmanagers),
        setting(Section::Cluster, "slots", cluster.slots),
        setting(Section::Load, "rate", random.one_of(&[1000, 2000, 4000])),
        setting(Section::Load, "keys", random.one_of(&[100, 10_000, 1_000_000, 1_000_000])),
        setting(Section::Load, "parallelism", cluster.max_parallelism - random.one_of(&[0, 0, 1])),
        setting(Section::LoadOptions, "restart-strategy.type", strategy),
        setting(Section::Expect, "memory", space.max_memory),
        setting(Section::Expect, "disk", space.max_disk),
    ];
    let has_clients = random.percent(10);
    fixed.push(setting(Section::Load, "clients", has_clients));
    fixed.extend(settings.map(|it| Part::Setting(Section::LoadOptions, format!("restart-strategy.{strategy}.{it}"))));
    let mut parts = options(random, space, &cluster, has_large_state);
    if cluster.autoscales {
        let option = |key: &str, value: &str| setting(Section::LoadOptions, &format!("job.autoscaler.{key}"), value);
        fixed.extend(AUTOSCALER.map(|(key, value)| option(key, value)));
        fixed.push(option("vertex.max-parallelism", &cluster.max_parallelism.to_string()));
        parts.push(option("enabled", "true"));
    }
    if !space.has_user_job {
        parts.extend(graph(random, has_large_state).into_iter().map(Part::Graph));
    }
    if cluster.has_neighbour {
        parts.push(Part::Steps(0, vec![neighbour(random)]));
    }
    parts.extend(faults::episodes(random, space, &cluster, has_clients));
    // With TLS, connections are made by other code, which looks up names too.
    if parts.iter().any(|part| part.mentions("-dns ")) && random.percent(70) {
        fixed.extend([
            setting(Section::Cluster, "before", "perennial tls init --dir tls --hosts localhost"),
            setting(Section::ClusterOptions, "security.ssl.dir", "$DIR/tls"),
            setting(Section::ClusterOptions, "security.ssl.rest.enabled", false),
        ]);
    }
    // A user's job may set its own checkpoint interval, and have any amount of state.
    if !space.has_user_job {
        fixed.push(setting(Section::Expect, "commit-pause", format!("{}s", pause::limit_s(&parts))));
    }
    Case { seed, has_graph: !space.has_user_job, fixed, parts }
}

fn setting(section: Section, key: &str, value: impl Display) -> Part {
    Part::Setting(section, format!("{key}: {value}"))
}

fn options(random: &mut Random, space: &Space, cluster: &Cluster, has_large_state: bool) -> Vec<Part> {
    use Section::{ClusterOptions, LoadOptions};
    let mut parts = Vec::new();
    let mut maybe = |percent: u64, section: Section, key: &str, values: &[&str]| {
        let value = random.one_of(values);
        parts.extend(random.percent(percent).then(|| setting(section, key, value)));
    };
    maybe(if space.has_network { 30 } else { 0 }, Section::Cluster, "latency", &["2ms", "15ms", "40ms", "75ms"]);
    maybe(65, ClusterOptions, "taskmanager.memory.managed.size", &["256kb", "512kb", "2mb"]);
    maybe(20, ClusterOptions, "taskmanager.memory.segment-size", &["4kb", "256kb"]);
    maybe(20, ClusterOptions, "taskmanager.network.memory.buffers-per-channel", &["1", "2"]);
    maybe(20, ClusterOptions, "jobmanager.raft.snapshot-entries", &["20", "100"]);
    maybe(20, ClusterOptions, "jobmanager.raft.log-entries-kept", &["10"]);
    maybe(60, LoadOptions, "execution.checkpointing.interval", &["100ms", "500ms", "1s", "1s"]);
    // Several full checkpoints of large state per second would only overload the machine.
    maybe(if has_large_state { 0 } else { 30 }, LoadOptions, "execution.checkpointing.incremental", &["false"]);
    maybe(20, LoadOptions, "execution.checkpointing.max-concurrent-checkpoints", &["3"]);
    maybe(20, LoadOptions, "execution.checkpointing.num-retained", &["3"]);
    maybe(20, LoadOptions, "execution.checkpointing.tolerable-failed-checkpoints", &["3"]);
    // A wrapped source is throttled only within its chain.
    maybe(if space.has_user_job { 0 } else { 15 }, LoadOptions, "pipeline.operator-chaining.enabled", &["false"]);
    if cluster.has_external_storage {
        parts.push(setting(ClusterOptions, "execution.checkpointing.dir", "$DIR/external"));
    }
    if !cluster.suspects {
        parts.push(setting(ClusterOptions, "resourcemanager.suspicion-timeout", "0ms"));
    }
    parts
}

fn graph(random: &mut Random, has_large_state: bool) -> Vec<String> {
    let inputs = [
        "idle-input".to_owned(),
        "rebalance".to_owned(),
        format!("slow {}", random.one_of(&[10, 100, 1500])),
        "cold-state".to_owned(),
        format!("hot-key {}", random.one_of(&[50, 90])),
    ];
    let mut words = Vec::from_iter(inputs.into_iter().filter(|_| random.percent(45)));
    if has_large_state {
        // A hot key would leave the other subtasks with little state.
        words.retain(|word| !word.starts_with("hot-key"));
        words.push("large-state".to_owned());
    }
    words.extend(Graph::operators().filter(|_| random.percent(25)).map(str::to_owned));
    words.extend(random.percent(50).then(|| "upserts".to_owned()));
    words.extend(random.percent(10).then(|| "turns-slow".to_owned()));
    words
}

/// The appended byte gives the job an artifact of its own.
fn neighbour(random: &mut Random) -> String {
    let (job, arguments) = random.one_of(&NEIGHBOURS);
    let options = "-D execution.checkpointing.interval=1s -D restart-strategy.exponential-delay.max-backoff=2s";
    format!(
        "sh cp bin/perennial neighbour; echo >>neighbour; perennial run -d {options} -c {job} neighbour -- {arguments}"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use perennial_test_seeds::seeds;

    use super::*;
    use crate::scenario::{Fault, Scenario};

    fn space(has_tools: bool) -> Space {
        Space {
            has_user_job: false,
            has_network: has_tools,
            has_disks: has_tools,
            has_strace: has_tools,
            has_seccomp: has_tools,
            has_cc: has_tools,
            max_memory: ByteSize(1 << 27),
            max_disk: ByteSize(1 << 28),
        }
    }

    fn parsed(case: &Case) -> Scenario {
        let scenario = Scenario::parse("x", &case.to_string()).unwrap_or_else(|error| panic!("{error:#}\n{case}"));
        assert_eq!(scenario.mistakes(), BTreeSet::new(), "{case}");
        scenario
    }

    #[test]
    fn cases_and_their_subsets_are_valid_scenarios() {
        for seed in seeds(500) {
            let whole = case(seed, &space(true));
            assert_eq!(whole.parts, case(seed, &space(true)).parts);
            assert!(parsed(&whole).faults().next().is_some(), "{whole}");
            let mut random = Random::new(seed);
            parsed(&whole.with(&(0..whole.parts.len()).filter(|_| random.percent(50)).collect()));
        }
    }

    #[test]
    fn faults_that_the_machine_cannot_inject_are_left_out() {
        let needs_tool = |it: &Fault| {
            matches!(
                it,
                Fault::Disk(..) | Fault::PowerOff(_) | Fault::Skew(..) | Fault::Dns(..) | Fault::Network { .. }
            )
        };
        let has_one = |space| (0..200).any(|seed| parsed(&case(seed, &space)).faults().any(needs_tool));
        assert!(has_one(space(true)) && !has_one(space(false)));
    }

    #[test]
    fn the_job_still_fits_after_permanent_losses() {
        let mut all = 0;
        for seed in seeds(1000) {
            let scenario = parsed(&case(seed, &space(true)));
            let (cluster, lost) = (&scenario.file.cluster, scenario.text.matches("forget $machine").count() as u32);
            let slots = (u32::from(cluster.taskmanagers) - lost) * cluster.slots;
            let has_neighbour = scenario.text.contains("cp bin/perennial neighbour");
            assert!(slots >= scenario.file.load.parallelism + u32::from(has_neighbour), "{}", scenario.text);
            all += lost;
        }
        assert!(all > 0);
    }

    #[test]
    fn cases_include_suspicion_drains_and_large_state() {
        let texts = Vec::from_iter((0..200).map(|seed| case(seed, &space(false)).to_string()));
        for part in
            ["suspicion-timeout: 0ms", "for 300ms..800ms", "tm drain", "large-state", "turns-slow", "commit-pause: "]
        {
            assert!(texts.iter().any(|text| text.contains(part)), "{part}");
        }
        assert!(texts.iter().any(|text| !text.contains("suspicion-timeout")), "no case has the default");
    }

    #[test]
    fn cases_include_pauses_of_each_process_lost_hosts_and_upserts() {
        let texts = String::from_iter((0..300).map(|seed| case(seed, &space(true)).to_string()));
        for who in ["$leader", "$follower", "machine", "taskmanager", "executor"] {
            for time in ["300ms..800ms", "800ms..3s", "3s..6s"] {
                assert!(texts.contains(&format!("pause {who} for {time}")), "{who} {time}");
            }
        }
        for part in
            ["$leader,$machine", "$follower,$machine", "readdress ", "slow-disk $follower", "% between", "upserts"]
        {
            assert!(texts.contains(part), "{part}");
        }
    }

    #[test]
    fn cases_include_slow_links_slow_lookups_lost_writes_and_foreign_members() {
        let texts = String::from_iter((0..300).map(|seed| case(seed, &space(true)).to_string()));
        for part in [
            "try limit ",
            "- limit ",
            "try slow-dns ",
            "- slow-dns ",
            "mute-dns ",
            "tls init",
            "lose-writes ",
            "foreign-member ",
        ] {
            assert!(texts.contains(part), "{part}");
        }
    }

    #[test]
    fn faults_beyond_the_promises_end_by_themselves_and_one_member_at_most_is_foreign() {
        for seed in seeds(1000) {
            let text = case(seed, &space(true)).to_string();
            let mut beyond = text.lines().filter(|line| line.contains("try limit ") || line.contains("mute-dns "));
            assert!(beyond.all(|line| line.contains(" for ")), "{text}");
            let foreign = text.lines().filter_map(|line| line.split_once("foreign-member ")?.1.split(' ').next());
            assert!(BTreeSet::from_iter(foreign).len() <= 1, "{text}");
        }
    }

    #[test]
    fn at_most_a_minority_of_jobmanagers_loses_data() {
        let mut all = 0;
        for seed in seeds(1000) {
            let scenario = parsed(&case(seed, &space(true)));
            let losses = ["damage $follower", "member replace"];
            let count: usize = losses.iter().map(|loss| scenario.text.matches(loss).count()).sum();
            assert!(2 * count < scenario.file.cluster.jobmanagers.into(), "{}", scenario.text);
            all += count;
        }
        assert!(all > 0);
    }
}
