//! Rules about the JobManagers.

use std::time::Duration;

use perennial_rpc::dispatcher::query::{MemberHealth, Reason, ReasonKind};
use perennial_rpc::dispatcher::{ClusterStatus, MemberSummary};
use perennial_types::ClusterId;

use super::Facts;
use crate::span;

/// Log entries that a member may lack: some are always in flight.
const LAG_MAX: u64 = 1000;

/// Time in which a member must store one of the entries that it lacks. With a hanging disk it still answers heartbeats.
const STALL_MAX: Duration = Duration::from_secs(5);

/// Time in which a member must get an entry. Over a slow link it keeps storing some, and may lack only a few large ones.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// Time in which the leader must commit one of its pending entries.
const COMMIT_MAX: Duration = Duration::from_secs(10);

/// Time without a message from a leader after which a member is unhealthy: many heartbeat intervals.
const LAST_CONTACT_MAX_MS: u64 = 2000;

/// The member's own status. The error says why it is unreachable.
fn status<'a>(member: &MemberSummary, facts: &Facts<'a>) -> Result<&'a ClusterStatus, &'a str> {
    match facts.replies.get(&member.id) {
        Some(Ok(status)) if status.from == member.id && other_cluster(member, facts).is_none() => Ok(status),
        Some(Ok(_)) => Err("another JobManager answers at its address"),
        Some(Err(reason)) => Err(reason),
        None => Err("the JobManager has not answered yet"),
    }
}

/// The cluster of the process at a member's address, if that is another one.
fn other_cluster(member: &MemberSummary, facts: &Facts<'_>) -> Option<ClusterId> {
    let (ours, theirs) = (facts.cluster.cluster?, facts.replies.get(&member.id)?.as_ref().ok()?.cluster?);
    (theirs != ours).then_some(theirs)
}

/// Members still name a leader for a moment after its quorum is gone, so the voters are counted too.
pub(super) fn no_leader(facts: &Facts<'_>) -> Option<Reason> {
    let voters = facts.cluster.members.iter().filter(|member| member.voter);
    let (all, reached) = (voters.clone().count(), voters.filter(|member| status(member, facts).is_ok()).count());
    let quorum = all / 2 + 1;
    if facts.cluster.leader.is_some() && facts.leader.is_some() && reached >= quorum {
        return None;
    }
    let reason = Reason::new(ReasonKind::NoLeader, "", "no leader");
    Some(match all {
        0 => reason
            .detail("the cluster is not bootstrapped yet")
            .next_step("Start a majority of the JobManagers in `jobmanager.raft.peers`."),
        _ if reached < quorum => reason
            .detail(format!("{reached} of {all} JobManagers are reachable, quorum is {quorum}"))
            .next_step("Start the other JobManagers. If their disks are lost, see `perennial recover quorum --help`."),
        _ => reason.detail(format!("{reached} of {all} JobManagers are reachable")).next_step(
            "Wait for the election. If no leader is elected, check the network: `perennial endpoint status --cluster`.",
        ),
    })
}

/// A leader stays in office while the disks of a majority hang, which for a single JobManager is its own.
pub(super) fn stalled_log(facts: &Facts<'_>) -> Option<Reason> {
    let stall = facts.leader?.stalls.get(&facts.cluster.leader?).filter(|stall| **stall >= COMMIT_MAX)?;
    let reason = Reason::new(ReasonKind::LogStalled, "", "the leader cannot commit")
        .detail(format!("no Raft log entry was committed for {} s, so checkpoints and restarts wait", stall.as_secs()));
    let is_behind_link = |member: &&MemberSummary| {
        member.voter && status(member, facts).is_ok_and(|own| waits_for_link(member, own, facts.cluster))
    };
    Some(match facts.cluster.members.iter().find(is_behind_link) {
        Some(member) => reason.next_step(check_link(&member.name)),
        None => reason.next_step("Check the disks of the JobManagers."),
    })
}

/// The health of each member, and the reasons and warnings about them.
pub(super) fn judge(facts: &Facts<'_>) -> (Vec<MemberHealth>, Vec<Reason>) {
    let (mut members, mut reasons) = (Vec::new(), Vec::new());
    for member in &facts.cluster.members {
        let own = status(member, facts).ok();
        let fault = fault(member, facts);
        let mut health = MemberHealth::default();
        (health.id, health.voter, health.lag) = (member.id.0, member.voter, member.lag);
        (health.name, health.address) = (member.name.clone(), member.address.clone());
        health.last_contact_ms = own.and_then(|own| own.age_ms);
        health.fault = fault.as_ref().map(|fault| fault.detail.clone());
        // Without a leader, every member is out of contact with it.
        reasons.extend(fault.filter(|fault| fault.kind != ReasonKind::MemberBehind || facts.cluster.leader.is_some()));
        reasons.extend(own.into_iter().flat_map(|own| warnings(&member.name, own, facts.now_ms)));
        if let Some((known, round_trip)) =
            facts.leader.and_then(|known| Some((known, *known.round_trips.get(&member.id)?)))
        {
            health.round_trip_us = round_trip.as_micros().try_into().ok();
            reasons.extend(long_round_trip(&member.name, round_trip, known.round_trip_warning));
        }
        members.push(health);
    }
    (members, reasons)
}

fn fault(member: &MemberSummary, facts: &Facts<'_>) -> Option<Reason> {
    let name = &member.name;
    if let Some(cluster) = other_cluster(member, facts) {
        let next = format!(
            "Stop that process, and correct its `jobmanager.data-dir` or address. If its directory is from an earlier \
             cluster, remove the directory and start {name} again."
        );
        let detail = format!("the JobManager at {} belongs to another cluster, {cluster}", member.address);
        return Some(Reason::new(ReasonKind::MemberUnreachable, name, "is unreachable").detail(detail).next_step(next));
    }
    Some(match status(member, facts) {
        Err(error) => {
            let next = format!(
                "Start {name}, or check its network. If its disk is lost, run `perennial member replace {name}`."
            );
            Reason::new(ReasonKind::MemberUnreachable, name, "is unreachable").detail(error).next_step(next)
        }
        Ok(own) => {
            let is_link = waits_for_link(member, own, facts.cluster);
            let detail = behind(member, own, facts.cluster).or_else(|| late(member, is_link, facts))?;
            let next = match is_link {
                true => check_link(name),
                false => format!(
                    "Wait until the JobManager has caught up. If it does not, read its log: `perennial log tail {name}`."
                ),
            };
            Reason::new(ReasonKind::MemberBehind, name, "is behind").detail(detail).next_step(next)
        }
    })
}

/// How a member that runs fails to keep up with the leader.
fn behind(member: &MemberSummary, own: &ClusterStatus, view: &ClusterStatus) -> Option<String> {
    // Only the leader knows the lag of others.
    let is_known = view.leader == Some(view.from) && member.id != view.from;
    Some(match (own.age_ms, member.lag) {
        _ if own.epoch < view.epoch => {
            format!(
                "the JobManager is still in leader epoch (Raft term) {}, but the current one is {}",
                own.epoch, view.epoch
            )
        }
        (None, _) => "the JobManager has not heard from a leader yet".to_owned(),
        (Some(ms), _) if ms > LAST_CONTACT_MAX_MS => {
            format!("the JobManager last heard from a leader {} ago", span(ms))
        }
        (_, Some(lag)) if lag > LAG_MAX => format!("the JobManager is {lag} Raft log entries behind"),
        (_, None) if is_known => "the JobManager has not acknowledged any Raft log entry from the \
            current leader"
            .to_owned(),
        _ => return None,
    })
}

/// Whether a member lacks entries although it has acknowledged all that have reached it. With a slow disk, its log is ahead of that.
fn waits_for_link(member: &MemberSummary, own: &ClusterStatus, view: &ClusterStatus) -> bool {
    let is_known = view.leader == Some(view.from) && member.id != view.from;
    is_known && member.lag.is_some_and(|lag| lag > 0 && own.own.last_log <= view.own.last_log.saturating_sub(lag))
}

fn check_link(name: &str) -> String {
    format!(
        "Wait until {name} has caught up. If that takes long, check the bandwidth of the link from the leader to it."
    )
}

/// How a member that lacks only a few entries is too slow with them.
fn late(member: &MemberSummary, is_link: bool, facts: &Facts<'_>) -> Option<String> {
    let known = facts.leader.filter(|_| member.lag > Some(0))?;
    let stall = known.stalls.get(&member.id).filter(|stall| **stall >= STALL_MAX);
    let delay = known.delays.get(&member.id).filter(|delay| **delay >= DELAY_MAX);
    let (symptom, disk) = match (stall, delay) {
        (Some(stall), _) => (format!("has stored no Raft log entry for {} s", stall.as_secs()), "unresponsive"),
        (None, Some(delay)) => (format!("lacks Raft log entries that are {} s old", delay.as_secs()), "too slow"),
        (None, None) => return None,
    };
    Some(match is_link {
        true => format!("the JobManager {symptom}; it has stored all that reached it, so its link may be too slow"),
        false => format!("the JobManager {symptom}; its disk may be {disk}"),
    })
}

fn long_round_trip(name: &str, round_trip: Duration, limit: Duration) -> Option<Reason> {
    (round_trip >= limit).then(|| {
        Reason::new(ReasonKind::LongRoundTrip, name, "has high latency to the leader")
            .detail(format!(
                "a round trip takes {} ms, but should take less than {} ms",
                round_trip.as_millis(),
                limit.as_millis()
            ))
            .next_step(
                "Check the network, or raise the `jobmanager.raft.election-timeout` options. High latency can \
            cause needless leader elections; `perennial raft history` lists recent ones.",
            )
    })
}

fn warnings(name: &str, own: &ClusterStatus, now_ms: u64) -> impl Iterator<Item = Reason> {
    let maintenance = own.own.maintenance.then(|| {
        Reason::new(ReasonKind::Maintenance, name, "is in maintenance")
            .detail("the JobManager votes in elections but does not become leader")
            .next_step(format!("When the maintenance is done, run `perennial maintenance disable {name}`."))
    });
    let certificate = own.own.certificate.as_ref().filter(|end| end.is_soon(now_ms)).map(|end| {
        Reason::new(ReasonKind::Certificate, name, "needs a new certificate")
            .detail(end.to_string())
            .next_step("Run `perennial tls renew`, and copy the new certificate to the cluster's machines.")
    });
    [maintenance, certificate].into_iter().flatten()
}
