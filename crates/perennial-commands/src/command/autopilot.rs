//! `perennial raft autopilot state`: the part of the health verdict that is about the JobManagers, and how many of them may fail.

use perennial_client::query::{ClusterHealth, MemberHealth, ReasonKind, Verdict};
use perennial_client::{Ask, query};
use perennial_types::{Configuration, JobManagerId};
use serde_json::{Value, json};

use super::survey::{self, age_of};
use super::verdict;
use crate::args::{Format, Global};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

pub(crate) async fn state(format: Format, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let answers = client.survey().await;
    let view = survey::best(&answers).ok_or_else(|| survey::nobody(&answers))?;
    let health = verdict::assess_now(&client, view, &answers).await?;
    let stored = match health.leader {
        Some(_) => client.ask(query::Stored).await.ok().flatten(),
        None => None,
    };
    let is_healthy = health.group_verdict() == Verdict::Healthy;
    let answer = json!({
        "healthy": is_healthy, "failure-tolerance": health.failure_tolerance(), "leader": health.leader,
        "epoch": health.epoch, "stored-files": stored, "health": health.verdict(), "reasons": health.reasons,
        "members": health.members.iter().map(|member| to_json(member, &health)).collect::<Vec<_>>(),
    });
    output::show(format, health.members.iter().map(|member| &member.name), &answer, || {
        let leader = health.leader.and_then(|leader| health.member(leader));
        let fields = output::fields([
            ("Healthy", yes_or_no(is_healthy)),
            ("Failure tolerance", health.failure_tolerance().to_string()),
            ("Leader", leader.map_or_else(|| "none".to_owned(), |leader| leader.name.clone())),
            ("Checkpoints", files(&health)),
            ("Cluster", health.verdict().as_str().to_owned()),
        ]);
        let rows = health.members.iter().map(|member| row(member, &health));
        let header = ["NAME", "ID", "ADDRESS", "ROLE", "HEALTHY", "LAST-CONTACT", "LAG", "ROUND-TRIP", "REASON"];
        let details = verdict::details(&health);
        let gap = if details.is_empty() { "" } else { "\n" };
        format!("{fields}\n\n{}{gap}{details}", output::table(header, rows))
    })?;
    Ok(if is_healthy { Exit::Done } else { Exit::Degraded })
}

fn yes_or_no(is: bool) -> String {
    if is { "yes" } else { "no" }.to_owned()
}

fn files(health: &ClusterHealth) -> String {
    let has = |kind| health.reasons.iter().any(|reason| reason.kind == kind);
    match health.leader {
        None => "unknown",
        _ if has(ReasonKind::FilesLost) => "files are lost",
        _ if has(ReasonKind::FilesUnderReplicated) => "files have too few replicas",
        _ if has(ReasonKind::FilesNotCounted) => "not counted yet",
        _ => "fully replicated",
    }
    .to_owned()
}

fn role(member: &MemberHealth, health: &ClusterHealth) -> &'static str {
    match (health.leader == Some(JobManagerId(member.id)), member.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "learner",
    }
}

fn to_json(member: &MemberHealth, health: &ClusterHealth) -> Value {
    let MemberHealth { id, name, address, voter, last_contact_ms, lag, round_trip_us, fault, .. } = member;
    json!({
        "name": name, "id": id, "address": address, "role": role(member, health), "voter": voter,
        "healthy": fault.is_none(), "last-contact-ms": last_contact_ms, "lag": lag, "reason": fault,
        "round-trip-us": round_trip_us,
    })
}

fn row(member: &MemberHealth, health: &ClusterHealth) -> [String; 9] {
    [
        member.name.clone(),
        member.id.to_string(),
        member.address.clone(),
        role(member, health).to_owned(),
        yes_or_no(member.fault.is_none()),
        member.last_contact_ms.map_or_else(|| "-".to_owned(), age_of),
        member.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
        verdict::round_trip(member.round_trip_us),
        member.fault.clone().unwrap_or_default(),
    ]
}
