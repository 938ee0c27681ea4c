//! Mistakes in a scenario that parses. They are not parse errors, because stored runs and existing files must stay usable.

use std::collections::BTreeSet;

use perennial_config::Loader;

use super::{Change, Condition, DiskFault, Fault, Scenario, Step, Target};

/// The crash points of a checkpoint. Those of a savepoint have the prefix `requested-`.
pub(crate) const CHECKPOINT_POINTS: &str =
    "reserved triggered acknowledged all-acknowledged written completing completed";
/// `nowhere` is never reached: `crash` then waits for a JobManager that exits for another reason.
const OTHER_POINTS: &str = "nowhere notified discarded ended requested placed rescale-wanted rescale-stopping rescale-stopped rescale-reshaped \
    deploy-preparing deploy-savepoint deploy-checkpoint deploy-switching deploy-verifying deploy-rolling-back \
    deploy-rescaling deploy-done";

impl Scenario {
    /// One sentence for each mistake.
    pub(crate) fn mistakes(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for step in self.all_steps() {
            found.extend(self.impossible(step));
            found.extend(targets(step).into_iter().filter_map(|target| self.unknown_member(target)));
        }
        for (place, options) in [("cluster", &self.file.cluster.options), ("load", &self.file.load.options)] {
            let mut loader = Loader::new();
            options.iter().for_each(|(key, value)| loader.flag(&format!("{key}={}", value.replace("$DIR", "/dir"))));
            let errors = loader.finish().err().into_iter().flat_map(|all| all.errors);
            found.extend(errors.map(|error| format!("{place}.options: {error}")));
        }
        let expect = &self.file.expect;
        let times = [
            ("timeout", Some(self.file.timeout)),
            ("latency", self.file.cluster.latency),
            ("failover", expect.failover),
            ("processing-pause", expect.processing_pause),
            ("median-processing-pause", expect.median_processing_pause),
            ("output-pause", expect.output_pause),
            ("commit-pause", expect.commit_pause),
            ("late", expect.late),
        ];
        let keys = times.into_iter().filter_map(|(key, time)| time?.lacks_unit.then_some(key));
        let unitless = self.unitless.iter().map(String::as_str).chain(keys);
        found.extend(
            unitless
                .map(|text| format!("`{text}` has a time without a unit, which means milliseconds; add `s` or `ms`")),
        );
        found
    }

    fn impossible(&self, step: &Step) -> Option<String> {
        let cluster = &self.file.cluster;
        let slots = u32::from(cluster.taskmanagers).saturating_mul(cluster.slots);
        Some(match step {
            Step::Arm(point, _) if crash_points().all(|known| known != *point) => {
                let nearest = crash_points().min_by_key(|known| strsim::levenshtein(known, point))?;
                format!("`{point}` is not a crash point; did you mean `{nearest}`?")
            }
            Step::Arm(..) if self.faults().all(|fault| *fault != Fault::Crash) => {
                "an `arm` step, which sets a crash point, needs a `crash` step".to_owned()
            }
            Step::Fault(Fault::Crash, _) if !self.all_steps().iter().any(|step| matches!(step, Step::Arm(..))) => {
                "`crash` needs an `arm` step, which sets the crash point".to_owned()
            }
            Step::Wipe(who) if who.may_be_taskmanager(&BTreeSet::new()) => {
                "the step `wipe` needs a JobManager as its target".to_owned()
            }
            Step::Fault(Fault::Disk(who, DiskFault::LosingWrites), _) if who.may_be_taskmanager(&BTreeSet::new()) => {
                "the step `lose-writes` needs a JobManager as its target".to_owned()
            }
            Step::Fault(Fault::Foreign(who), _) if who.may_be_taskmanager(&BTreeSet::new()) => {
                "the step `foreign-member` needs a JobManager as its target".to_owned()
            }
            Step::Fault(Fault::Foreign(_), _) if cluster.jobmanagers < 3 => {
                "the step `foreign-member` needs at least 3 JobManagers, so that the others are a majority".to_owned()
            }
            Step::Fault(Fault::PowerOff(_), _) if !cluster.disks => {
                "the step `power-off` needs `cluster.disks` set to true".to_owned()
            }
            Step::Fault(Fault::Disk(_, DiskFault::Full), _) if !cluster.disks => {
                "the step `fill-disk` needs `cluster.disks` set to true".to_owned()
            }
            Step::Fault(Fault::Resubmit(parallelism), _) if !(1..=slots).contains(parallelism) => {
                format!(
                    "cannot resubmit with parallelism {parallelism} on {slots} slots; the parallelism must be \
                    from 1 to {slots}"
                )
            }
            Step::Fault(Fault::Deploy(Change::Parallelism(parallelism)), _) if !(1..=slots).contains(parallelism) => {
                format!(
                    "cannot deploy parallelism {parallelism} on {slots} slots; the parallelism must be from 1 \
                    to {slots}"
                )
            }
            _ => return None,
        })
    }

    fn unknown_member(&self, target: &Target) -> Option<String> {
        let cluster = &self.file.cluster;
        match target {
            Target::Several(targets) => targets.iter().find_map(|target| self.unknown_member(target)),
            Target::Follower | Target::Followers if cluster.jobmanagers == 1 => Some(
                "the step targets a follower, but a single JobManager has no follower; raise \
                    `cluster.jobmanagers`"
                    .to_owned(),
            ),
            Target::Named(name) => {
                let (role, number) = name.split_once('-')?;
                let count = if role == "jm" { cluster.jobmanagers } else { cluster.taskmanagers };
                let exists = number.parse().is_ok_and(|number: u8| (1..=count).contains(&number));
                (!exists).then(|| format!("the cluster has no `{name}`; the last one is `{role}-{count}`"))
            }
            _ => None,
        }
    }
}

fn crash_points() -> impl Iterator<Item = String> {
    let of_checkpoints =
        CHECKPOINT_POINTS.split(' ').flat_map(|point| [point.to_owned(), format!("requested-{point}")]);
    of_checkpoints.chain(OTHER_POINTS.split(' ').map(str::to_owned))
}

fn targets(step: &Step) -> Vec<&Target> {
    use Fault::{Damage, Disk, Dns, Foreign, Kill, Network, Pause, PowerOff, Readdress, Skew, Stop, Throttle};
    match step {
        Step::Fault(Network { from, to, .. }, _) | Step::Release(from, to) => vec![from, to],
        Step::Fault(Kill(who) | Stop(who) | Pause(who) | PowerOff(who) | Skew(who, _), _)
        | Step::Fault(Throttle(who) | Disk(who, _) | Damage(who) | Readdress(who) | Dns(who, _) | Foreign(who), _)
        | Step::Start(who)
        | Step::Forget(who)
        | Step::Refused(who)
        | Step::Wipe(who)
        | Step::Let(_, who)
        | Step::Wait(Condition::Leader(Some(who))) => vec![who],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::BUILT_IN;

    #[test]
    fn each_mistake_is_named() {
        for (text, expect) in [
            ("[arm complted, crash]", "did you mean `completed`?"),
            ("[arm completed]", "needs a `crash`"),
            ("[crash]", "needs an `arm`"),
            ("[kill jm-9]", "the last one is `jm-3`"),
            ("[{any: ['cut leader from jm-1,tm-3']}]", "no `tm-3`"),
            ("[kill follower]\ncluster: {jobmanagers: 1}", "no follower"),
            ("[wipe tm-1]", "needs a JobManager"),
            ("[lose-writes machine]", "needs a JobManager"),
            ("[foreign-member tm-1]", "needs a JobManager"),
            ("[foreign-member leader]\ncluster: {jobmanagers: 2}", "at least 3 JobManagers"),
            ("[mute-dns jm-4]", "the last one is `jm-3`"),
            ("[slow-dns leader by 5]", "without a unit"),
            ("[power-off leader]", "cluster.disks"),
            ("[try fill-disk leader]", "cluster.disks"),
            ("[resubmit with parallelism 5]", "on 4 slots"),
            ("[deploy parallelism 5]", "on 4 slots"),
            ("[heal]\ncluster: {options: {heartbeat.timout: 1s}}", "did you mean `heartbeat.timeout`?"),
            ("[heal]\nload: {options: {execution.checkpointing.interval: soon}}", "load.options"),
            ("[pause leader for 5, sh sleep 5, sleep 0..1s]", "`pause leader for 5` has a time without a unit"),
            ("[sleep 1..2s]", "without a unit"),
            ("[skew leader by -60]", "without a unit"),
            ("[heal]\nexpect: {late: 5}", "`late` has a time"),
        ] {
            let found = Vec::from_iter(Scenario::parse("x", &format!("about: x\nsteps: {text}")).unwrap().mistakes());
            assert!(matches!(&found[..], [only] if only.contains(expect)), "{text}: {found:?}");
        }
    }

    #[test]
    fn built_in_scenarios_have_none() {
        for (name, text) in BUILT_IN {
            assert_eq!(Scenario::parse(name, text).unwrap().mistakes(), BTreeSet::new(), "{name}");
        }
    }
}
