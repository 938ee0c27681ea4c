//! Finds TaskManagers that cannot connect to each other, although both are registered.
//!
//! In each round, every TaskManager probes a few others in rotation, and those that it has failed to reach. A link is broken after
//! several failures in a row, between which the target has reported probes of its own. A target that was killed, paused or cut off
//! from the leader reports nothing, and so is left to the heartbeat rules.

use std::collections::{BTreeMap, BTreeSet};

use perennial_rpc::dispatcher::query::{ClusterHealth, Reason, ReasonKind};
use perennial_rpc::taskmanager::{LinkProbe, LinkProbeResult};
use perennial_types::{Incarnation, TaskManagerId};

/// Targets that a TaskManager probes in a round besides the failing ones, so that the work is linear in the size of the cluster.
const NEW_TARGETS: usize = 2;

/// A TaskManager with this many failing links gets no further targets.
const FAILING_MAX: usize = 8;

/// A data port in use is a new target only once in so many rounds, because executors of older releases log a warning for each probe.
/// A prime, so that these rounds still rotate through the targets.
const EXECUTOR_PERIOD: usize = 31;

/// Failures in a row that make a link broken.
const BROKEN_AFTER: u32 = 3;

/// A TaskManager that takes part in link probes.
#[derive(Debug, Clone)]
pub struct LinkEndpoint {
    /// Its probe port, `host:port`.
    pub address: String,
    /// Its process.
    pub incarnation: Incarnation,
    /// Whether the port is a fixed data port.
    pub is_data_port: bool,
    /// Whether jobs hold some of its slots.
    pub has_jobs: bool,
}

#[derive(Debug, Default)]
struct Failing {
    failures: u32,
    error: String,
    /// The number of the report with the last failure that counted.
    counted_at: u64,
}

/// What a leader knows about the links between its TaskManagers.
#[derive(Debug, Default)]
pub struct LinkMonitor {
    endpoints: BTreeMap<TaskManagerId, LinkEndpoint>,
    /// By source, then by target.
    failing: BTreeMap<TaskManagerId, BTreeMap<TaskManagerId, Failing>>,
    /// The number of each TaskManager's last report.
    reported_at: BTreeMap<TaskManagerId, u64>,
    reports: u64,
    rounds: usize,
}

impl LinkMonitor {
    /// The probes for each of these TaskManagers. An empty list has to be sent too, because the answer shows that its sender runs.
    pub fn next_round(
        &mut self,
        endpoints: BTreeMap<TaskManagerId, LinkEndpoint>,
    ) -> Vec<(TaskManagerId, Vec<LinkProbe>)> {
        self.replace_endpoints(endpoints);
        self.rounds += 1;
        let all: Vec<_> = self.endpoints.iter().collect();
        if all.len() < 2 {
            return Vec::new();
        }
        let distances = (0..NEW_TARGETS).map(|step| 1 + (self.rounds * NEW_TARGETS + step) % (all.len() - 1));
        let probes_executors = self.rounds.is_multiple_of(EXECUTOR_PERIOD);
        let mut round = Vec::new();
        for (index, source) in self.endpoints.keys().enumerate() {
            let mut targets: BTreeSet<_> = self.failing.get(source).into_iter().flat_map(BTreeMap::keys).collect();
            if targets.len() < FAILING_MAX {
                let next = distances.clone().filter_map(|distance| all.get((index + distance) % all.len()));
                targets.extend(
                    next.filter(|(_, at)| probes_executors || !(at.is_data_port && at.has_jobs)).map(|(name, _)| *name),
                );
            }
            round.push((source.clone(), targets.into_iter().filter_map(|target| self.probe_of(target)).collect()));
        }
        round
    }

    /// Forgets the failures of TaskManagers that are gone, have restarted, or have a new address.
    fn replace_endpoints(&mut self, endpoints: BTreeMap<TaskManagerId, LinkEndpoint>) {
        let is_unchanged = |name: &TaskManagerId| {
            let both = self.endpoints.get(name).zip(endpoints.get(name));
            both.is_some_and(|(old, new)| old.address == new.address && old.incarnation == new.incarnation)
        };
        self.reported_at.retain(|name, _| is_unchanged(name));
        self.failing.retain(|source, targets| {
            targets.retain(|target, _| is_unchanged(target));
            is_unchanged(source)
        });
        self.endpoints = endpoints;
    }

    fn probe_of(&self, target: &TaskManagerId) -> Option<LinkProbe> {
        let endpoint = self.endpoints.get(target)?;
        let incarnation = (!endpoint.is_data_port).then_some(endpoint.incarnation);
        Some(LinkProbe { taskmanager: target.clone(), address: endpoint.address.clone(), incarnation })
    }

    /// Takes a TaskManager's answer to a round.
    pub fn record(&mut self, source: &TaskManagerId, results: Vec<LinkProbeResult>) {
        self.reports += 1;
        self.reported_at.insert(source.clone(), self.reports);
        let failing = self.failing.entry(source.clone()).or_default();
        for LinkProbeResult { taskmanager: target, address, error } in results {
            if self.endpoints.get(&target).is_none_or(|current| current.address != address) {
                continue;
            }
            let Some(error) = error else {
                failing.remove(&target);
                continue;
            };
            let target_reported_at = self.reported_at.get(&target).copied().unwrap_or_default();
            let link = failing.entry(target).or_default();
            if target_reported_at >= link.counted_at {
                *link = Failing { failures: link.failures.saturating_add(1), error, counted_at: self.reports };
            }
        }
    }

    /// Adds a reason for each TaskManager that is the target of a broken link.
    pub fn add_reasons(&self, health: ClusterHealth) -> ClusterHealth {
        let ClusterHealth { leader, epoch, members, mut reasons, .. } = health;
        reasons.extend(self.endpoints.iter().filter_map(|(target, at)| self.reason(target, &at.address)));
        ClusterHealth::new(leader, epoch, members, reasons)
    }

    fn reason(&self, target: &TaskManagerId, address: &str) -> Option<Reason> {
        let links = self.failing.iter().filter_map(|(source, targets)| Some((source, targets.get(target)?)));
        let mut broken = links.filter(|(_, link)| link.failures >= BROKEN_AFTER);
        let (source, link) = broken.next()?;
        let problem = match broken.count() {
            0 => format!("cannot receive records from {source}"),
            more => format!("cannot receive records from {source} and {more} more"),
        };
        let reason = Reason::new(ReasonKind::TaskmanagerUnreachable, &target.0, problem);
        Some(reason.detail(format!("{address}: {}", link.error)).next_step(
            "Jobs that span these TaskManagers will fail. Check `taskmanager.host`, the routes, and the firewall for \
             `taskmanager.data.port`.",
        ))
    }
}

#[cfg(test)]
mod tests {
    use perennial_rpc::dispatcher::query::Verdict;

    use super::*;

    struct Cluster {
        monitor: LinkMonitor,
        endpoints: BTreeMap<TaskManagerId, LinkEndpoint>,
        silent: &'static str,
        probes: usize,
    }

    impl Cluster {
        fn new(size: u8) -> Self {
            let endpoint = |number: u8| {
                let (address, incarnation) = (format!("host-{number}:1"), Incarnation::from_bytes([number; 16]));
                let endpoint = LinkEndpoint { address, incarnation, is_data_port: false, has_jobs: true };
                (TaskManagerId(format!("tm-{number}")), endpoint)
            };
            Self {
                monitor: LinkMonitor::default(),
                endpoints: (1..=size).map(endpoint).collect(),
                silent: "",
                probes: 0,
            }
        }

        fn first(&mut self) -> &mut LinkEndpoint {
            self.endpoints.values_mut().next().unwrap()
        }

        /// The reasons after so many rounds in which `fails(source, target)` decides each probe.
        fn run(&mut self, rounds: usize, fails: fn(&str, &str) -> bool) -> String {
            for _ in 0..rounds {
                for (source, probes) in self.monitor.next_round(self.endpoints.clone()) {
                    self.probes += probes.len();
                    let results = probes.into_iter().map(|LinkProbe { taskmanager, address, .. }| {
                        let error = fails(&source.0, &taskmanager.0).then(|| "no route".to_owned());
                        LinkProbeResult { taskmanager, address, error }
                    });
                    if source.0 != self.silent {
                        self.monitor.record(&source, results.collect());
                    }
                }
            }
            let health = self.monitor.add_reasons(ClusterHealth::new(None, Default::default(), Vec::new(), Vec::new()));
            assert_eq!(health.verdict() == Verdict::Healthy, health.reasons.is_empty());
            health.reasons.iter().map(Reason::to_string).collect()
        }
    }

    fn to_first(_: &str, target: &str) -> bool {
        target == "tm-1"
    }

    #[test]
    fn a_link_is_broken_from_its_third_failure_in_a_row_until_a_probe_succeeds() {
        let mut cluster = Cluster::new(3);
        for _ in 0..2 {
            assert_eq!(cluster.run(2, to_first), "");
            assert_eq!(cluster.run(1, to_first), "tm-1 cannot receive records from tm-2 and 1 more");
            assert_eq!(cluster.run(1, |_, _| false), "");
        }
    }

    #[test]
    fn a_killed_taskmanager_breaks_no_link_while_it_is_still_registered() {
        let mut cluster = Cluster::new(3);
        cluster.run(1, |_, target| target == "tm-3");
        cluster.silent = "tm-3";
        assert_eq!(cluster.run(20, |_, target| target == "tm-3"), "");
    }

    #[test]
    fn a_new_address_a_restart_and_a_departure_clear_the_failures() {
        let changes: [fn(&mut Cluster); 3] = [
            |cluster| cluster.first().address.push('0'),
            |cluster| cluster.first().incarnation = Incarnation::from_bytes([9; 16]),
            |cluster| drop(cluster.endpoints.pop_last()),
        ];
        for change in changes {
            let mut cluster = Cluster::new(2);
            assert_ne!(cluster.run(3, to_first), "");
            change(&mut cluster);
            assert_eq!(cluster.run(1, to_first), "");
        }
    }

    #[test]
    fn the_rotation_finds_one_broken_link_with_few_probes() {
        let mut cluster = Cluster::new(21);
        let reasons = cluster.run(12, |source, target| (source, target) == ("tm-7", "tm-13"));
        assert_eq!(reasons, "tm-13 cannot receive records from tm-7");
        assert!(cluster.probes <= 12 * (21 * NEW_TARGETS + 1), "{}", cluster.probes);
    }

    #[test]
    fn the_port_of_an_executor_is_probed_rarely_while_its_links_work() {
        let mut cluster = Cluster::new(2);
        cluster.first().is_data_port = true;
        assert_eq!(cluster.run(EXECUTOR_PERIOD, to_first), "");
        assert_ne!(cluster.run(2, to_first), "");
        assert_eq!(cluster.run(1, |_, _| false), "");
    }
}
