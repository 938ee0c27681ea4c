//! Scenarios as data: a cluster, a load, steps, and what is expected. `docs/chaos-reference.md` describes the files.

mod catalog;
mod lint;
mod overrides;
mod step;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use perennial_examples::verified_graph::Graph;
use serde::Deserialize;

pub(crate) use self::catalog::{BUILT_IN, find, of_faults};
pub(crate) use self::lint::CHECKPOINT_POINTS;
pub(crate) use self::overrides::describe_options;
use self::step::Written;
pub(crate) use self::step::{Change, Condition, DiskFault, Fault, Link, Step, Target};
pub(crate) use self::values::{Bitrate, Count, Size, Span};

use crate::parts::KEYS;

/// One file.
#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) file: File,
    pub(crate) steps: Vec<Step>,
    /// The steps that have a time without a unit.
    unitless: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct File {
    pub(crate) about: String,
    #[serde(default)]
    pub(crate) tier: Tier,
    /// Programs that the steps call, `root`, or `processes` if the steps touch the directories and pids of the cluster.
    #[serde(default)]
    pub(crate) needs: Vec<String>,
    /// Planted bugs that the scenario has to find.
    #[serde(default)]
    pub(crate) finds: Vec<String>,
    #[serde(default = "File::timeout")]
    pub(crate) timeout: Span,
    /// Time between two status requests to a member. The time of an election is no more exact than this.
    #[serde(default = "File::poll")]
    poll: Span,
    #[serde(default)]
    pub(crate) cluster: Setup,
    #[serde(default)]
    pub(crate) load: Load,
    steps: Vec<Written>,
    #[serde(default)]
    pub(crate) expect: Expect,
    pub(crate) sink: Option<Sink>,
}

/// When a built-in scenario is run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Tier {
    /// With `quick` and with `all`.
    Quick,
    /// With `all`.
    #[default]
    All,
    /// Only by its name.
    Long,
}

/// The cluster that is started.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Setup {
    pub(crate) jobmanagers: u8,
    pub(crate) taskmanagers: u8,
    pub(crate) slots: u32,
    pub(crate) options: BTreeMap<String, String>,
    /// One-way delay of all connections of the JobManagers.
    pub(crate) latency: Option<Span>,
    /// Each machine has a file system of its own.
    pub(crate) disks: bool,
    /// The processes begin as those of an earlier release.
    pub(crate) released: bool,
    /// JobManagers are started under this program.
    pub(crate) wrapper: Vec<String>,
    /// A script that runs before the processes start.
    pub(crate) before: Option<String>,
}

/// What the cluster does meanwhile.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Load {
    pub(crate) rate: u64,
    pub(crate) parallelism: u32,
    pub(crate) keys: u64,
    pub(crate) every: u64,
    /// The built-in job sleeps so long for each record.
    #[serde(rename = "delay-ms")]
    pub(crate) delay_ms: u64,
    /// The words of the job `verified_graph`, which then replaces `verified_sums`.
    pub(crate) graph: Option<Vec<String>>,
    /// The input has at least so many records.
    pub(crate) records: u64,
    pub(crate) options: BTreeMap<String, String>,
    /// A second job writes with the file sink.
    pub(crate) files: Option<Files>,
    /// Clients submit, read and cancel jobs.
    pub(crate) clients: bool,
}

/// A sink beside the verifiable one. Both scripts print lines, after the job has finished.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sink {
    pub(crate) committed: String,
    /// By default, the results of the job without faults.
    pub(crate) expected: Option<String>,
}

/// When the file sink finishes its parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Files {
    /// With each checkpoint.
    Checkpoint,
    /// By size and age, in buckets.
    Rolling,
}

/// Bounds beside the invariants, which hold in every scenario.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Expect {
    pub(crate) restarts: Option<Count>,
    pub(crate) elections: Option<Count>,
    pub(crate) failover: Option<Span>,
    pub(crate) processing_pause: Option<Span>,
    pub(crate) median_processing_pause: Option<Span>,
    pub(crate) output_pause: Option<Span>,
    /// The longest time without a commit, with or without results, while no fault lasts.
    pub(crate) commit_pause: Option<Span>,
    pub(crate) late: Option<Span>,
    pub(crate) tries: Option<u32>,
    pub(crate) flat_memory: bool,
    /// Of each process.
    pub(crate) memory: Option<Size>,
    /// Of each machine.
    pub(crate) disk: Option<Size>,
    /// State is restored, a transaction is aborted, and a commit is repeated.
    pub(crate) recovery: bool,
}

impl Expect {
    /// Whether memory and disks have to be sampled.
    pub(crate) fn bounds_usage(&self) -> bool {
        self.flat_memory || self.memory.is_some() || self.disk.is_some()
    }
}

impl Load {
    pub(crate) fn parse_graph(&self) -> Result<Option<Graph>> {
        Ok(self.graph.as_ref().map(|words| Graph::parse(&words.join(","), self.keys)).transpose()?)
    }
}

impl File {
    pub(crate) fn poll_interval(&self) -> Duration {
        Duration::from_millis(self.poll.most_ms)
    }

    fn poll() -> Span {
        Duration::from_millis(20).into()
    }

    fn timeout() -> Span {
        Duration::from_secs(600).into()
    }
}

impl Default for Setup {
    fn default() -> Self {
        let (options, wrapper) = Default::default();
        Self {
            jobmanagers: 3,
            taskmanagers: 2,
            slots: 2,
            options,
            latency: None,
            disks: false,
            released: false,
            wrapper,
            before: None,
        }
    }
}

impl Default for Load {
    fn default() -> Self {
        let options = BTreeMap::new();
        Self {
            rate: 20_000,
            parallelism: 2,
            keys: 1200,
            every: 10,
            delay_ms: 0,
            graph: None,
            records: 0,
            options,
            files: None,
            clients: true,
        }
    }
}

impl Scenario {
    /// Whether the job may rescale by itself.
    pub(crate) fn is_autoscaled(&self) -> bool {
        let key = perennial_types::config::options::AUTOSCALER_ENABLED.key;
        let value = self.file.load.options.get(key).or_else(|| self.file.cluster.options.get(key));
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn parse(name: &str, text: &str) -> Result<Self> {
        let parse = || {
            let file: File = serde_saphyr::from_str(text).map_err(|error| anyhow!("{error}"))?;
            let (cluster, load) = (&file.cluster, &file.load);
            let counts = [cluster.jobmanagers.into(), cluster.taskmanagers.into(), cluster.slots, load.parallelism];
            ensure!(
                !counts.contains(&0) && load.rate > 0,
                "in a scenario, the counts in `cluster` and `load` must be at least 1"
            );
            ensure!(
                (1..=100_000_000).contains(&load.keys),
                "the scenario's `load.keys` must be from 1 to \
                100,000,000"
            );
            ensure!((1..=1_000_000).contains(&load.every), "the scenario's `load.every` must be from 1 to 1,000,000");
            let jobs = 1 + u64::from(load.files.is_some());
            let (wanted, slots) =
                (jobs * u64::from(load.parallelism), u64::from(cluster.taskmanagers) * u64::from(cluster.slots));
            ensure!(wanted <= slots, "the scenario's workload needs {wanted} slots, and the cluster has {slots}");
            ensure!(
                load.files.is_none() || KEYS.is_multiple_of(load.parallelism.into()),
                "when the scenario sets `load.files`, the parallelism must be a divisor of {KEYS}"
            );
            ensure!((10..=200).contains(&file.poll.most_ms), "the scenario's `poll` must be from 10ms to 200ms");
            load.parse_graph()?;
            let (steps, unitless) = step::compile(&file.steps)?;
            ensure!(!steps.is_empty(), "a scenario needs at least one step");
            Ok(Self { name: name.to_owned(), text: text.to_owned(), file, steps, unitless })
        };
        parse().with_context(|| format!("scenario {name} is not valid"))
    }

    /// Every step, those in blocks too.
    pub(crate) fn all_steps(&self) -> Vec<&Step> {
        let (mut all, mut left) = (Vec::new(), Vec::from_iter(&self.steps));
        while let Some(step) = left.pop() {
            match step {
                Step::Repeat(_, steps) | Step::Any(steps) => left.extend(steps),
                Step::Try(fault) => left.push(fault),
                _ => {}
            }
            all.push(step);
        }
        all
    }

    /// Every fault that a step may inject.
    pub(crate) fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.all_steps()
            .into_iter()
            .filter_map(|step| if let Step::Fault(fault, _) = step { Some(fault) } else { None })
    }

    /// Whether a network fault may have TaskManagers at both ends.
    pub(crate) fn breaks_data_links(&self) -> bool {
        let mut variables = BTreeSet::new();
        // A variable may stand for another one, and may be bound again later.
        while let Some(name) = self.all_steps().into_iter().find_map(|step| match step {
            Step::Let(name, who) if !variables.contains(name) && who.may_be_taskmanager(&variables) => Some(name),
            _ => None,
        }) {
            variables.insert(name.clone());
        }
        self.faults().any(|fault| {
            matches!(fault, Fault::Network { from, to, .. } if [from, to].iter().all(|end| end.may_be_taskmanager(&variables)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named() {
        for (text, expect) in [
            ("steps: [heal]", "about"),
            ("about: x\nsteps: [heal]\nexpect: {restart: 0}", "restart"),
            ("about: x\nsteps: []", "at least one step"),
            ("about: x\nsteps: [kil leader]", "`kil leader` is not a valid step"),
            ("about: x\nsteps: [kill ledaer]", "`ledaer` is not a valid target"),
            ("about: x\nsteps: [kill $old]", "no `let old"),
            ("about: x\nsteps: [kill leader for ever]", "`ever`"),
            ("about: x\nsteps: [cut tm-1 from tm-2 above many bytes]", "`many` is not a number of bytes"),
            ("about: x\nsteps: [sleep 2s..1s]", "ends before it begins"),
            ("about: x\nsteps: [deploy brokn]", "`deploy broken`"),
            ("about: x\nsteps: [drop 100% between leader and all]", "from 1% to 99%"),
            ("about: x\nsteps: [limit 5mb between leader and all]", "`5mb` is not a bandwidth"),
            ("about: x\nsteps: [limit 9kbit between leader and all]", "at least `10kbit`"),
            ("about: x\nsteps: [limit 99999999999999999mbit between leader and all]", "is not a bandwidth"),
            ("about: x\nsteps: [limit leader to 5mbit]", "such as `limit 5mbit between"),
            ("about: x\nsteps: [slow-dns leader]", "such as `slow-dns jobmanagers by"),
            ("about: x\nsteps: [readdress leader]", "needs a TaskManager"),
            ("about: x\nsteps: [try heal]", "only a fault"),
            ("about: x\nsteps: [heal]\nload: {graph: [lsit]}", "`lsit`"),
            ("about: x\nsteps: [{repeat: 2}]", "a block of steps must be"),
            ("about: x\nsteps: [heal]\nload: {parallelism: 5}", "needs 5 slots"),
        ] {
            let error = format!("{:#}", Scenario::parse("x", text).unwrap_err());
            assert!(error.contains(expect), "{text}: {error}");
        }
    }

    #[test]
    fn the_usual_words_are_synonyms() {
        let steps = |step| Scenario::parse("x", &format!("about: x\nsteps: [{step}]")).unwrap().steps;
        for (usual, released) in [
            ("partition leader from all for 1s", "cut leader from all for 1s"),
            ("partition tm-1 to tm-2 above 9 bytes", "mute tm-1 to tm-2 above 9 bytes"),
            ("start jm-1 expect-failure", "start jm-1 in vain"),
            ("expect-failure start jm-1", "start jm-1 in vain"),
        ] {
            assert_eq!(steps(usual), steps(released));
        }
    }

    #[test]
    fn a_link_may_lose_only_large_packets() {
        for (words, is_mutual) in [("cut tm-1 from tm-2", true), ("mute tm-1 to tm-2", false)] {
            let scenario =
                Scenario::parse("x", &format!("about: x\nsteps: [{words} above 1400 bytes for 1s]")).unwrap();
            let [from, to] = ["tm-1", "tm-2"].map(|name| Target::Named(name.to_owned()));
            let fault = Fault::Network { from, to, link: Link::SilentAbove(1400), is_mutual };
            assert_eq!(scenario.steps, [Step::Fault(fault, Some(Duration::from_secs(1).into()))]);
        }
    }

    #[test]
    fn bandwidths_have_decimal_prefixes() {
        for (text, bits) in [("10kbit", 10_000), ("1500kbit", 1_500_000), ("5mbit", 5_000_000)] {
            let rate: Bitrate = text.parse().unwrap();
            assert_eq!((rate.bits_per_second.get(), rate.to_string()), (bits, text.to_owned()));
        }
    }

    #[test]
    fn data_links_are_broken_only_with_taskmanagers_at_both_ends() {
        for (steps, expect) in [
            ("cut tm-1 from tm-2", true),
            ("mute machine to all", true),
            ("'reset leader,tm-1 from taskmanagers'", true),
            ("let a = taskmanager, let b = $a, {repeat: 2, steps: [delay $b to all by 1s]}", true),
            ("let a = leader, cut $a from all", false),
            ("cut taskmanager from jobmanagers, mute jm-1 to tm-1", false),
            ("kill taskmanagers", false),
        ] {
            let scenario = Scenario::parse("x", &format!("about: x\nsteps: [{steps}]")).unwrap();
            assert_eq!(scenario.breaks_data_links(), expect, "{steps}");
        }
    }

    #[test]
    fn each_repeats_its_steps_with_every_value() {
        let text = "about: x\nsteps:\n- each: [jm-1, jm-2]\n  steps: [stop $it for 1s, heal]";
        let written = "about: x\nsteps: [stop jm-1 for 1s, heal, stop jm-2 for 1s, heal]";
        assert_eq!(Scenario::parse("x", text).unwrap().steps, Scenario::parse("x", written).unwrap().steps);
    }
}
