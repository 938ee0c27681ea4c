//! `perennial endpoint status`, `perennial member list`, `perennial raft list-peers`: how the members stand.

use perennial_client::query::ReasonKind;
use perennial_client::{Client, ClusterStatus, MemberSummary, Unavailable};
use perennial_types::{Configuration, format_duration};
use serde_json::json;

use super::survey::{self, Answer};
use super::verdict;
use crate::args::{Format, Global};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

const COLUMNS: [&str; 15] = [
    "NAME",
    "ID",
    "ADDRESS",
    "ROLE",
    "VOTER",
    "TERM",
    "LAST-LOG",
    "COMMITTED",
    "APPLIED",
    "LAG",
    "QUORUM-ACK",
    "SNAPSHOT",
    "VERSION",
    "UPTIME",
    "ERROR",
];

/// One line: a member, and what it said of itself.
struct Row<'a> {
    name: String,
    address: String,
    member: Option<&'a MemberSummary>,
    said: Option<&'a ClusterStatus>,
    leads: bool,
    lag: Option<u64>,
    error: String,
}

/// The view of the leader, else the newest, of those the client's endpoints have.
pub(crate) async fn newest(client: &Client) -> Option<ClusterStatus> {
    survey::best(&client.survey().await).cloned()
}

/// Every endpoint, or with `cluster` every member.
pub(crate) async fn status(
    cluster: bool,
    format: Format,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let client = settings::unchecked_client(global, config)?;
    let mut answers = client.survey().await;
    if cluster {
        let view = survey::best(&answers).ok_or_else(|| survey::nobody(&answers))?;
        let at_rpc_ports = survey::ask_unheard(view, &answers).await;
        answers.extend(at_rpc_ports);
        let rows = member_rows(&client, &answers).await?;
        let all = rows.iter().all(|row| row.error.is_empty());
        print(rows, format)?;
        return Ok(if all { Exit::Done } else { Exit::Degraded });
    }
    let view = survey::best(&answers).cloned();
    let rows = answers.iter().map(|(address, answer)| match answer {
        Ok(said) => {
            let member = said.members.iter().find(|member| member.id == said.from);
            row(said.name_of(said.from), address.clone(), member, Some(said), view.as_ref(), String::new())
        }
        Err(error) => {
            let at = view.as_ref().and_then(|view| view.members.iter().find(|member| member.address == *address));
            let name = at.map_or_else(|| "-".to_owned(), |member| member.name.clone());
            row(name, address.clone(), at, None, view.as_ref(), error.reason_at(address).to_owned())
        }
    });
    print(rows.collect(), format)?;
    if view.is_none()
        && let denied @ Unavailable::Denied { .. } = survey::nobody(&answers)
    {
        return Err(denied.into());
    }
    let all = answers.iter().all(|(_, answer)| answer.is_ok());
    Ok(if all { Exit::Done } else { Exit::Degraded })
}

/// Every member, as the leader sees it or else whoever knows most, with what those that answer say of themselves.
pub(crate) async fn members(format: Format, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let answers = client.survey().await;
    print(member_rows(&client, &answers).await?, format)?;
    Ok(Exit::Done)
}

/// A member that has not answered this client may only be behind a proxy or in a container network, so the health verdict decides
/// whether it is unreachable.
async fn member_rows<'a>(client: &Client, answers: &'a [Answer]) -> Result<Vec<Row<'a>>, Failure> {
    let view = survey::best(answers).ok_or_else(|| survey::nobody(answers))?;
    let mut reasons = Vec::new();
    if view.members.iter().any(|member| survey::said(member.id, answers).is_none()) {
        reasons = verdict::assess_now(client, view, answers).await?.reasons;
    }
    let rows = view.members.iter().map(|member| {
        let said = survey::said(member.id, answers);
        let mut unreachable = reasons.iter().filter(|reason| reason.kind == ReasonKind::MemberUnreachable);
        let reason = unreachable.find(|reason| said.is_none() && reason.subject == member.name);
        let error = reason.map(|reason| format!("unreachable: {}", reason.detail)).unwrap_or_default();
        row(member.name.clone(), member.address.clone(), Some(member), said, Some(view), error)
    });
    Ok(rows.collect())
}

fn row<'a>(
    name: String,
    address: String,
    member: Option<&'a MemberSummary>,
    said: Option<&'a ClusterStatus>,
    view: Option<&ClusterStatus>,
    error: String,
) -> Row<'a> {
    let id = said.map(|said| said.from).or(member.map(|member| member.id));
    let seen = view.and_then(|view| view.members.iter().find(|seen| Some(seen.id) == id));
    // Only the leader knows how far the others are; each knows it of itself.
    let lag = seen.and_then(|seen| seen.lag).or(member.and_then(|member| member.lag));
    let leads = id.is_some() && view.is_some_and(|view| view.leader == id);
    Row { name, address, member, said, leads, lag, error }
}

impl Row<'_> {
    fn role(&self) -> &'static str {
        match (self.leads, self.said, self.member) {
            (true, ..) => "leader",
            (false, Some(said), _) if said.lacks_quorum() => "no-quorum",
            (false, Some(said), _) => said.own.role.as_str(),
            (false, None, Some(member)) if !member.voter => "learner",
            (false, None, Some(_)) => "follower",
            (false, None, None) => "-",
        }
    }

    fn cells(&self) -> [String; 15] {
        let none = || "-".to_owned();
        let said = |what: fn(&ClusterStatus) -> String| self.said.map_or_else(none, what);
        let id = self.said.map(|said| said.from).or(self.member.map(|member| member.id));
        let ms = |ms: u64| format_duration(std::time::Duration::from_millis(ms));
        [
            self.name.clone(),
            id.map_or_else(none, |id| id.0.to_string()),
            self.address.clone(),
            self.role().to_owned(),
            self.member.map_or_else(none, |member| if member.voter { "yes" } else { "no" }.to_owned()),
            said(|said| said.epoch.to_string()),
            said(|said| said.own.last_log.to_string()),
            said(|said| said.own.committed.to_string()),
            said(|said| said.applied.to_string()),
            self.lag.map_or_else(none, |lag| lag.to_string()),
            self.said.and_then(|said| said.own.quorum_ack_ms).map_or_else(none, ms),
            said(|said| said.own.snapshot.to_string()),
            said(|said| said.own.version.clone()),
            self.said.map_or_else(none, |said| ms(said.own.uptime_ms / 1000 * 1000)),
            self.error.clone(),
        ]
    }

    fn json(&self) -> serde_json::Value {
        let (said, own) = (self.said, self.said.map(|said| &said.own));
        json!({
            "name": self.name,
            "id": said.map(|said| said.from).or(self.member.map(|member| member.id)),
            "address": self.address,
            "role": self.role(),
            "voter": self.member.map(|member| member.voter),
            "cluster": said.and_then(|said| said.cluster),
            "term": said.map(|said| said.epoch),
            "last-log": own.map(|own| own.last_log),
            "committed": own.map(|own| own.committed),
            "applied": said.map(|said| said.applied),
            "lag": self.lag,
            "quorum-ack-ms": own.and_then(|own| own.quorum_ack_ms),
            "snapshot": own.map(|own| own.snapshot),
            "version": own.map(|own| &own.version),
            "uptime-ms": own.map(|own| own.uptime_ms),
            "error": (!self.error.is_empty()).then_some(&self.error),
        })
    }
}

fn print(rows: Vec<Row<'_>>, format: Format) -> Result<(), Failure> {
    let answer: Vec<_> = rows.iter().map(Row::json).collect();
    output::show(format, rows.iter().map(|row| &row.name), &answer, || {
        output::table(COLUMNS, rows.iter().map(Row::cells))
    })
}
