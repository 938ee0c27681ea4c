//! Rules about JobManagers that keep up with the log, but whose storage could not replace that of another member.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_rpc::dispatcher::DiskTimes;
use perennial_rpc::dispatcher::query::{ClusterHealth, Reason, ReasonKind};
use perennial_types::JobManagerId;

use super::AWAIT_REPLICATION;

/// A disk is slow if each of its latest syncs took this long, and so many times the median of another member. Members that share an
/// overloaded machine are thus not reported.
const SLOW_SYNC: Duration = Duration::from_millis(500);
const SLOW_FACTOR: u32 = 4;

/// A write that lasts this long hangs.
const WRITE_MAX: Duration = Duration::from_secs(30);

/// Adds the members that have a slow disk or are not repaired yet. `backlogs` has the number of files that each of the latter lacks.
pub fn with_storage(
    health: ClusterHealth,
    disks: &BTreeMap<JobManagerId, DiskTimes>,
    backlogs: &BTreeMap<JobManagerId, usize>,
) -> ClusterHealth {
    let ClusterHealth { leader, epoch, mut members, mut reasons, .. } = health;
    for member in members.iter_mut().filter(|member| member.fault.is_none()) {
        let (id, name) = (JobManagerId(member.id), &member.name);
        let reason = if let Some(detail) = slow_disk(id, disks) {
            Reason::new(ReasonKind::MemberBehind, name, "has a slow disk").detail(detail).next_step(format!(
                "Check the disks of {name}. Checkpoints wait for them only if the other JobManagers are no majority."
            ))
        } else if let Some(files) = backlogs.get(&id) {
            Reason::new(ReasonKind::MemberBehind, name, "is being repaired")
                .detail(format!("the JobManager counts as lost until it has all checkpoint files (missing: {files})"))
                .next_step(AWAIT_REPLICATION)
        } else {
            continue;
        };
        member.fault = Some(reason.detail.clone());
        reasons.push(reason);
    }
    ClusterHealth::new(leader, epoch, members, reasons)
}

fn slow_disk(member: JobManagerId, disks: &BTreeMap<JobManagerId, DiskTimes>) -> Option<String> {
    let own = disks.get(&member)?;
    if own.oldest_write >= WRITE_MAX {
        return Some(format!("a write to a file has not returned for {} s", own.oldest_write.as_secs()));
    }
    let compare = |what: &str, samples: fn(&DiskTimes) -> &[Duration]| {
        let fastest = *samples(own).iter().min()?;
        let usual = disks.values().filter_map(|disk| median(samples(disk))).min()?;
        (fastest >= SLOW_SYNC && fastest / SLOW_FACTOR >= usual).then(|| {
            format!(
                "{what} takes at least {} ms, but {} ms on another JobManager",
                fastest.as_millis(),
                usual.as_millis()
            )
        })
    };
    compare("a sync of the Raft log", |disk| &disk.log_syncs)
        .or_else(|| compare("a write to a file", |disk| &disk.writes))
}

fn median(samples: &[Duration]) -> Option<Duration> {
    let mut sorted = samples.to_vec();
    sorted.sort();
    sorted.get(sorted.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use perennial_rpc::dispatcher::query::{MemberHealth, Verdict};
    use perennial_types::LeaderEpoch;

    use super::*;

    /// The reasons of three healthy members with these disks and backlogs.
    fn reasons(disks: [DiskTimes; 2], backlogs: &[(JobManagerId, usize)]) -> String {
        let members = (1..=3).map(|id| {
            let mut member = MemberHealth::default();
            (member.id, member.name, member.voter) = (id, format!("jm-{id}"), true);
            member
        });
        let healthy = ClusterHealth::new(Some(JobManagerId(1)), LeaderEpoch(1), members.collect(), Vec::new());
        let disks = (1..).map(JobManagerId).zip(disks).collect();
        let health = with_storage(healthy, &disks, &backlogs.iter().copied().collect());
        let expected = if health.reasons.is_empty() { (Verdict::Healthy, 1) } else { (Verdict::Degraded, 0) };
        assert_eq!((health.group_verdict(), health.failure_tolerance()), expected);
        health.reasons.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_disk_is_slow_if_all_its_syncs_are_and_those_of_another_member_are_not() {
        for (own, other, expected) in [
            (&[1000, 1000, 1000][..], &[5, 900, 5][..], "jm-1 has a slow disk"),
            (&[9000, 5, 9000], &[5, 5, 5], ""),
            (&[499, 499, 499], &[5, 5, 5], ""),
            (&[1000, 1000, 1000], &[5, 600, 600], ""),
            (&[1000, 1000, 1000], &[], ""),
        ] {
            for is_log in [true, false] {
                let disks = [own, other].map(|times| {
                    let mut disk = DiskTimes::default();
                    let samples = if is_log { &mut disk.log_syncs } else { &mut disk.writes };
                    samples.extend(times.iter().copied().map(Duration::from_millis));
                    disk
                });
                assert_eq!(reasons(disks, &[]), expected, "{own:?} beside {other:?}");
            }
        }
    }

    #[test]
    fn a_member_counts_as_lost_while_it_is_repaired_or_a_write_hangs() {
        let mut disks = <[DiskTimes; 2]>::default();
        assert_eq!(reasons(disks.clone(), &[(JobManagerId(3), 7)]), "jm-3 is being repaired");
        disks[1].oldest_write = WRITE_MAX;
        assert_eq!(reasons(disks, &[]), "jm-2 has a slow disk");
    }
}
