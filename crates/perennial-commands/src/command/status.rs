//! `perennial status`: the health of the cluster, and what it consists of.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use perennial_client::query::{ClusterHealth, JobActivity, Reason, ReasonKind, StoredFiles, Verdict};
use perennial_client::rest::Member;
use perennial_client::{Ask, Client, ClusterStatus, JobSummary, StateAge, TaskManagerSummary, Unavailable, query};
use perennial_types::{
    BadRecordCounts, ByteSize, Configuration, JobId, JobManagerId, JobStatus, WarningKind, format_duration,
};
use serde_json::json;

use super::signals::StopSignals;
use super::survey::{self, age_of};
use super::taskmanagers::Versions;
use super::verdict;
use crate::args::{Format, Global, Status};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// How often `--watch` looks again.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How often `--wait-healthy` does.
const WAIT_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn run(options: Status, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let format = options.output.format;
    if options.watch {
        return watch(&client, options.stale, format).await;
    }
    let accepted = if options.wait_available.is_some() { Verdict::Degraded } else { Verdict::Healthy };
    let limit = options.wait_healthy.or(options.wait_available);
    let seen = match limit {
        Some(limit) => wait(&client, options.stale, accepted, limit).await?,
        None => Seen::look(&client, options.stale).await?,
    };
    output::highlighted(&seen.render(format)?)?;
    Ok(if limit.is_some() || seen.health.verdict() == Verdict::Healthy { Exit::Done } else { Exit::Degraded })
}

/// Shows the cluster until Ctrl-C or until the reader closes the pipe: as a whole on a terminal, else a line each time.
async fn watch(client: &Client, stale: bool, format: Format) -> Result<Exit, Failure> {
    let mut signals = StopSignals::listen()?;
    let is_terminal = std::io::stdout().is_terminal();
    let show = async {
        loop {
            let text = match Seen::look(client, stale).await {
                Ok(seen) if is_terminal => output::clear_screen().and_then(|_| seen.render(format))?,
                Ok(seen) if !format.is_for_people() => seen.render(format)?,
                Ok(seen) => seen.summary() + "\n",
                Err(error @ Unavailable::Denied { .. }) => format!("{error}\n"),
                Err(error) => format!("unavailable: {error}\n"),
            };
            if !output::highlighted(&text)? {
                return Ok(Exit::Done);
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = show => ended,
        _ = signals.next() => Ok(Exit::Interrupted),
    }
}

/// Whether the verdict is the accepted one or better. Failing backups and deployments, and dropped records, do not count: scripts wait
/// in order to deploy a job, perhaps the corrected one, or to restart the next process.
fn is_ready(reasons: &[Reason], accepted: Verdict) -> bool {
    reasons.iter().all(|reason| {
        matches!(reason.kind, ReasonKind::Backup | ReasonKind::Deployment | ReasonKind::DroppedRecords)
            || reason.verdict <= accepted
    })
}

/// Waits until the cluster [is ready](is_ready).
async fn wait(client: &Client, stale: bool, accepted: Verdict, limit: Duration) -> Result<Seen, Failure> {
    let deadline = tokio::time::Instant::now() + limit;
    let mut last = "no response yet".to_owned();
    // A refusal does not end the wait, because JobManagers reload tokens and certificates.
    let mut refusal = None;
    loop {
        match tokio::time::timeout_at(deadline, Seen::look(client, stale)).await {
            Ok(Ok(seen)) if is_ready(&seen.health.reasons, accepted) => return Ok(seen),
            Ok(Ok(seen)) => (last, refusal) = (seen.summary() + &verdict::details(&seen.health), None),
            Ok(Err(error @ Unavailable::Denied { .. })) => {
                if refusal.is_none() {
                    WarningKind::Unavailable.warning(format!("{error}; still waiting")).print();
                }
                refusal = Some(error);
            }
            Ok(Err(error)) => (last, refusal) = (error.to_string(), None),
            Err(_) => {}
        }
        let next = tokio::time::Instant::now() + WAIT_INTERVAL;
        if next >= deadline {
            let wanted = if accepted == Verdict::Healthy { "healthy" } else { "available" };
            let text = format!("the cluster did not become {wanted} within {}: {last}", format_duration(limit));
            return Err(refusal.map_or_else(|| Failure::new(Exit::TimedOut, anyhow::anyhow!(text)), Failure::from));
        }
        tokio::time::sleep_until(next).await;
    }
}

/// The cluster at one time.
struct Seen {
    cluster: ClusterStatus,
    /// Endpoints that were not reached, each with its reason.
    missing: Vec<String>,
    health: ClusterHealth,
    taskmanagers: Vec<TaskManagerSummary>,
    versions: Versions,
    jobs: Vec<JobSummary>,
    activity: BTreeMap<JobId, JobActivity>,
    /// The files of checkpoints that the JobManagers keep.
    stored: Option<StoredFiles>,
    /// How old the jobs may be, if that was accepted.
    age: Option<StateAge>,
}

impl Seen {
    async fn look(client: &Client, stale: bool) -> Result<Self, Unavailable> {
        let answers = client.survey().await;
        let missing = answers.iter().filter_map(|(endpoint, answer)| {
            let error = answer.as_ref().err()?;
            Some(format!("{endpoint}: {}", error.reason_at(endpoint)))
        });
        let missing: Vec<String> = missing.collect();
        let cluster = survey::best(&answers).cloned().ok_or_else(|| survey::nobody(&answers))?;
        let health = match stale {
            true => verdict::assess_now(client, &cluster, &answers).await?,
            false => verdict::assess(client, &cluster, &answers).await?,
        };
        let (taskmanagers, versions, jobs, activity) = (Vec::new(), Versions::default(), Vec::new(), BTreeMap::new());
        let mut seen =
            Self { cluster, missing, health, taskmanagers, versions, jobs, activity, stored: None, age: None };
        if stale {
            let jobs = client.ask(query::AppliedJobs).await?;
            (seen.jobs, seen.age) = (jobs.value, Some(jobs.age));
        } else if seen.health.leader.is_some() {
            // Without a leader these would only be waited for.
            let (taskmanagers, jobs, activity, stored, versions) = tokio::join!(
                client.ask(query::TaskManagers),
                client.ask(query::Jobs),
                client.ask(query::Activity),
                client.ask(query::Stored),
                Versions::ask(client)
            );
            (seen.taskmanagers, seen.jobs, seen.stored) = (taskmanagers?, jobs?, stored.ok().flatten());
            (seen.versions, seen.activity) = (versions, activity?);
        }
        Ok(seen)
    }

    /// The first line. An endpoint that only this client cannot reach does not change the verdict.
    fn summary(&self) -> String {
        let summary = verdict::summary(&self.health);
        if self.missing.is_empty() {
            summary
        } else {
            format!("{summary}; endpoints not reached: {}", self.missing.join(", "))
        }
    }

    /// The running jobs that have had bad records since their tasks last started.
    fn bad_records(&self) -> impl Iterator<Item = (&JobSummary, BadRecordCounts)> {
        let counts = self.jobs.iter().filter_map(|job| Some((job, self.activity.get(&job.job)?.bad_records)));
        counts.filter(|(_, counts)| !counts.is_empty())
    }

    fn render(&self, format: Format) -> Result<String, Failure> {
        output::render(format, self.cluster.cluster, &answer(self), || tables(self))
    }
}

fn answer(seen: &Seen) -> serde_json::Value {
    let Seen { cluster, missing, health, taskmanagers, jobs, age, .. } = seen;
    let taskmanagers = taskmanagers.iter().map(|taskmanager| {
        json!({
            "id": taskmanager.id,
            "host": taskmanager.host,
            "pid": taskmanager.pid,
            "version": seen.versions.get(taskmanager),
            "slots": taskmanager.slots,
            "free-slots": taskmanager.free_slots,
            "heartbeat-age-ms": taskmanager.heartbeat_age_ms,
            "stale-commands-rejected": taskmanager.stale_commands,
        })
    });
    let bad_records =
        seen.bad_records().map(|(job, counts)| json!({ "job": job.job, "name": job.name, "counts": counts }));
    let mut answer = json!({
        "healthy": health.verdict() == Verdict::Healthy,
        "verdict": seen.summary(),
        "health": health.verdict(),
        "reasons": health.reasons,
        "setpoints": health.setpoints,
        "cluster": cluster.cluster,
        "from": cluster.from,
        "epoch": cluster.epoch,
        "leader": cluster.leader,
        "leader-name": cluster.leader.map(|leader| cluster.name_of(leader)),
        "applied": cluster.applied,
        "not-reached": missing,
        "members": Member::all(cluster),
        "taskmanagers": taskmanagers.collect::<Vec<_>>(),
        "jobs": counts(jobs).into_iter().collect::<BTreeMap<_, _>>(),
        "bad-records": bad_records.collect::<Vec<_>>(),
    });
    if let (Some(stored), Some(fields)) = (&seen.stored, answer.as_object_mut()) {
        fields.insert("stored-files".to_owned(), json!(stored));
    }
    if let (Some(StateAge { applied, age_ms, .. }), Some(fields)) = (age, answer.as_object_mut()) {
        let age = [("stale", json!(true)), ("applied-index", json!(applied)), ("age-ms", json!(age_ms))];
        fields.extend(age.map(|(name, value)| (name.to_owned(), value)));
    }
    answer
}

/// The first line of a stale answer.
pub(super) fn stale_line(StateAge { from, applied, age_ms }: &StateAge, cluster: &ClusterStatus) -> String {
    let from = cluster.name_of(*from);
    match age_ms {
        Some(age_ms) => {
            format!(
                "stale: read from {from} at Raft log index {applied}; that JobManager last heard from a leader {} ago",
                age_of(*age_ms)
            )
        }
        None => format!(
            "stale: read from {from} at Raft log index {applied}; that JobManager has not heard from a \
            leader yet"
        ),
    }
}

fn tables(seen: &Seen) -> String {
    let Seen { cluster, health, taskmanagers, jobs, age, .. } = seen;
    let mut parts: Vec<String> = age.iter().map(|age| stale_line(age, cluster)).collect();
    parts.push(seen.summary() + &verdict::details(health));
    let id = cluster.cluster.map_or_else(|| "not bootstrapped".to_owned(), |cluster| cluster.to_string());
    let from = cluster.name_of(cluster.from);
    parts.push(format!("cluster {id}, as {from} sees it at Raft log index {}\n", cluster.applied));
    let members = health.members.iter().map(|member| {
        let role = match (health.leader == Some(JobManagerId(member.id)), member.voter) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        [
            member.name.clone(),
            member.id.to_string(),
            member.address.clone(),
            role.to_owned(),
            member.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
            verdict::round_trip(member.round_trip_us),
            if member.fault.is_none() { "yes" } else { "no" }.to_owned(),
        ]
    });
    parts.push(output::table(["JOBMANAGER", "ID", "ADDRESS", "ROLE", "LAG", "ROUND-TRIP", "HEALTHY"], members));
    if !taskmanagers.is_empty() {
        let rows = taskmanagers.iter().map(|taskmanager| {
            [
                taskmanager.id.to_string(),
                taskmanager.host.clone(),
                taskmanager.pid.to_string(),
                format!("{}/{}", taskmanager.free_slots, taskmanager.total_slots()),
                format!("{} ms", taskmanager.heartbeat_age_ms),
                seen.versions.cell(taskmanager),
            ]
        });
        let table = output::table(["TASKMANAGER", "HOST", "PID", "FREE/TOTAL SLOTS", "HEARTBEAT AGE", "VERSION"], rows);
        parts.push(format!("\n{table}"));
    }
    if !health.setpoints.is_empty() {
        let rows = health.setpoints.iter().map(|setpoint| {
            let deployment = if setpoint.subject.is_empty() { "-" } else { &setpoint.subject };
            let actual = setpoint.actual.map_or_else(|| "-".to_owned(), |actual| actual.to_string());
            [setpoint.kind.clone(), deployment.to_owned(), setpoint.desired.to_string(), actual]
        });
        parts.push(format!("\n{}", output::table(["TARGET", "DEPLOYMENT", "DESIRED", "ACTUAL"], rows)));
    }
    let refused = taskmanagers.iter().filter(|taskmanager| taskmanager.stale_commands > 0);
    let refused: Vec<String> = refused.map(|one| format!("{} rejected by {}", one.stale_commands, one.id)).collect();
    if !refused.is_empty() {
        parts.push(format!("\noutdated commands from former leaders: {}", refused.join(", ")));
    }
    if let Some(stored) = seen.stored.as_ref().filter(|stored| stored.needed > 0) {
        let at = stored.members.iter().map(|at| format!("{} on {}", rounded(at.bytes), cluster.name_of(at.id)));
        let files = output::counted(stored.needed, "file");
        parts.push(format!("\ncheckpoints: {files}; stored size: {}", at.collect::<Vec<_>>().join(", ")));
    }
    let counts: Vec<String> = counts(jobs).iter().map(|(status, count)| format!("{count} {status}")).collect();
    if !counts.is_empty() {
        parts.push(format!("\njobs: {}", counts.join(", ")));
    }
    for (job, counts) in seen.bad_records() {
        parts.push(format!("  job {}, since its tasks last started: {counts}", job.name));
    }
    parts.join("\n")
}

/// A size in whole megabytes, or in kilobytes if it is less than one.
fn rounded(bytes: u64) -> ByteSize {
    ByteSize(if bytes >= 1 << 20 { bytes >> 20 << 20 } else { bytes.next_multiple_of(1 << 10) })
}

/// Jobs by state, those that occur.
fn counts(jobs: &[JobSummary]) -> Vec<(&'static str, usize)> {
    let count = |status: JobStatus| (status.as_str(), jobs.iter().filter(|job| job.status == status).count());
    JobStatus::ALL.into_iter().map(count).filter(|(_, count)| *count > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_backups_deployments_and_dropped_records_alone_do_not_block_a_wait() {
        let reasons =
            [ReasonKind::Backup, ReasonKind::Deployment, ReasonKind::DroppedRecords, ReasonKind::FilesUnderReplicated]
                .map(|kind| Reason::new(kind, "", "fails"));
        assert!(reasons.iter().all(|reason| reason.verdict == Verdict::Degraded));
        assert!(is_ready(&reasons[..3], Verdict::Healthy));
        assert!(!is_ready(&reasons, Verdict::Healthy));
        assert!(is_ready(&reasons, Verdict::Degraded));
    }

    #[test]
    fn a_small_store_is_not_shown_as_empty() {
        assert_eq!([0, 151_144, (5 << 20) + 7].map(|bytes| rounded(bytes).0), [0, 148 << 10, 5 << 20]);
    }
}
