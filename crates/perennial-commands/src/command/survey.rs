//! Why nobody leads: every endpoint asked by itself, and what to do.

use std::collections::BTreeSet;

use perennial_client::health::Replies;
use perennial_client::{Client, ClusterStatus, Unavailable};
use perennial_rpc::transport;
use perennial_types::JobManagerId;

use crate::failure::{Exit, Failure};
use crate::output;

/// An endpoint and its answer.
pub(crate) type Answer = (String, Result<ClusterStatus, Unavailable>);

/// The answer that knows most.
pub(crate) fn best(answers: &[Answer]) -> Option<&ClusterStatus> {
    let reached = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    reached.max_by_key(|status| status.knowledge())
}

/// The group as who knows most sees it, and what each member says itself, in the same order, or why it does not. Members whose REST port is
/// no endpoint are asked at their RPC port.
pub(crate) async fn members(client: &Client) -> Result<(ClusterStatus, Vec<Result<ClusterStatus, String>>), Failure> {
    let answers = client.survey().await;
    let view = best(&answers).cloned().ok_or_else(|| nobody(&answers))?;
    let members = statuses(&view, &answers).await;
    Ok((view, members))
}

/// The same by member, for the health verdict.
pub(crate) async fn replies(view: &ClusterStatus, answers: &[Answer]) -> Replies {
    let statuses = statuses(view, answers).await;
    view.members.iter().map(|member| member.id).zip(statuses).collect()
}

async fn statuses(view: &ClusterStatus, answers: &[Answer]) -> Vec<Result<ClusterStatus, String>> {
    let answers = [answers, &ask_unheard(view, answers).await].concat();
    let members = view.members.iter().map(|member| {
        let why = || {
            let refused = answers.iter().find(|(address, answer)| *address == member.address && answer.is_err());
            let why = refused.and_then(|(address, answer)| Some(answer.as_ref().err()?.reason_at(address).to_owned()));
            why.unwrap_or_else(|| "it does not answer".to_owned())
        };
        said(member.id, &answers).cloned().ok_or_else(why)
    });
    members.collect()
}

/// What a member says itself.
pub(super) fn said(id: JobManagerId, answers: &[Answer]) -> Option<&ClusterStatus> {
    answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).find(|said| said.from == id)
}

/// Asks the members at their RPC port that have not answered.
pub(super) async fn ask_unheard(view: &ClusterStatus, answers: &[Answer]) -> Vec<Answer> {
    let unheard = view.members.iter().filter(|member| said(member.id, answers).is_none());
    let unheard: Vec<String> = unheard.map(|member| member.address.clone()).collect();
    Client::survey_of(&unheard).await
}

/// Why no endpoint has given its status. One refusal shows that the cluster is not down.
pub(crate) fn nobody(answers: &[Answer]) -> Unavailable {
    let errors = || answers.iter().filter_map(|(endpoint, answer)| Some((endpoint.as_str(), answer.as_ref().err()?)));
    let reasons = errors().map(|(endpoint, error)| (endpoint, error.reason_at(endpoint)));
    if errors().any(|(_, error)| matches!(error, Unavailable::Denied { .. })) {
        return transport::denied(reasons);
    }
    let reasons: Vec<String> = reasons.map(|(endpoint, reason)| format!("{endpoint}: {reason}")).collect();
    Unavailable::Unreachable { reason: reasons.join("; ") }
}

/// Replaces the failure of a command that found no leader by one that says which JobManagers are there.
pub(crate) async fn explain(failure: Failure, client: &Client) -> Failure {
    explanation(&client.survey().await).unwrap_or(failure)
}

/// Nothing when nobody is reached, or when there is a leader after all: then the failure has its reason already.
fn explanation(answers: &[Answer]) -> Option<Failure> {
    let best = best(answers).filter(|status| status.leader.is_none())?;
    let up: BTreeSet<JobManagerId> =
        answers.iter().filter_map(|(_, answer)| Some(answer.as_ref().ok()?.from)).collect();
    let voters: Vec<_> = best.members.iter().filter(|member| member.voter).collect();
    let rows = answers.iter().map(|(endpoint, answer)| match answer {
        Err(error) => ["-".to_owned(), endpoint.clone(), error.reason_at(endpoint).to_owned()],
        Ok(status) => {
            let heard = status.age_ms.map_or_else(
                || "never heard from a leader".to_owned(),
                |age| format!("last heard from a leader {} ago", age_of(age)),
            );
            let state = format!("up, leader epoch {}, applied log index {}, {heard}", status.epoch, status.applied);
            [status.name_of(status.from), endpoint.clone(), state]
        }
    });
    let table = output::table(
        ["  JOBMANAGER", "ENDPOINT", "STATE"],
        rows.map(|[name, endpoint, state]| [format!("  {name}"), endpoint, state]),
    );
    let missing: Vec<&str> =
        voters.iter().filter(|member| !up.contains(&member.id)).map(|member| member.name.as_str()).collect();
    let text = format!(
        "no leader: {} of {} JobManagers reached, quorum is {}\n{table}",
        up.len(),
        voters.len(),
        voters.len() / 2 + 1
    );
    let start = match missing.as_slice() {
        [] => "all JobManagers are reachable: wait for the election, or check their logs".to_owned(),
        [one] => format!("start {one}, or add its address to --endpoints if it is running"),
        many => format!("start one of {}, or add its address to --endpoints if it is running", many.join(", ")),
    };
    let hint = format!(
        "{start}; to read possibly outdated data without a leader: perennial list --stale, perennial \
        status --stale"
    );
    Some(Failure::new(Exit::Unavailable, anyhow::anyhow!(text)).hint(hint))
}

/// An age for people.
pub(crate) fn age_of(ms: u64) -> String {
    if ms < 1000 { format!("{ms} ms") } else { format!("{}.{} s", ms / 1000, ms % 1000 / 100) }
}

#[cfg(test)]
mod tests {
    use perennial_client::MemberSummary;
    use perennial_types::LeaderEpoch;

    use super::*;

    fn status(from: u64, leader: Option<u64>) -> ClusterStatus {
        let member = |id| MemberSummary {
            id: JobManagerId(id),
            name: format!("jm-{id}"),
            address: String::new(),
            voter: true,
            lag: None,
        };
        ClusterStatus {
            own: Default::default(),
            cluster: None,
            from: JobManagerId(from),
            epoch: LeaderEpoch(41),
            leader: leader.map(JobManagerId),
            applied: 33,
            members: (1..=3).map(member).collect(),
            age_ms: Some(4200),
        }
    }

    #[test]
    fn who_is_there_and_who_is_not_is_told() {
        let refused = Unavailable::Unreachable { reason: "h2:8081: connection refused".to_owned() };
        let answers = [("h1:8081".to_owned(), Ok(status(1, None))), ("h2:8081".to_owned(), Err(refused))];
        assert_eq!(
            explanation(&answers).unwrap().to_string(),
            "error: no leader: 1 of 3 JobManagers reached, quorum is 2\n  \
             JOBMANAGER  ENDPOINT  STATE\n  \
             jm-1        h1:8081   up, leader epoch 41, applied log index 33, last heard from a leader 4.2 s ago\n  \
             -           h2:8081   connection refused\n\
             hint: start one of jm-2, jm-3, or add its address to --endpoints if it is running; \
             to read possibly outdated data without a leader: perennial list --stale, perennial status --stale"
        );
        let led = [("h1:8081".to_owned(), Ok(status(1, None))), ("h3:8081".to_owned(), Ok(status(3, Some(3))))];
        assert!(explanation(&led).is_none());
        assert_eq!(best(&led).unwrap().from, JobManagerId(3));
        assert!(explanation(&answers[1..]).is_none());
    }

    #[test]
    fn a_refusal_is_not_an_outage_and_is_shown_once() {
        let denied = |at: &str| (at.to_owned(), Err(Unavailable::Denied { reason: format!("{at}: no token") }));
        let down = ("a:1".to_owned(), Err(Unavailable::Unreachable { reason: "a:1: timeout".to_owned() }));
        let answers = [down, denied("b:1"), denied("c:1")];
        assert_eq!(nobody(&answers).to_string(), "not allowed: a:1: timeout; b:1, c:1: no token");
        assert_eq!(nobody(&answers[..1]).to_string(), "no JobManager answers: a:1: timeout");
    }
}
