//! The verdict, a card for each member, and who takes whom for the leader.

use maud::{Markup, html};
use perennial_client::query::ClusterHealth;
use perennial_client::{ClusterStatus, MemberRole};

use super::survey::{Asked, Survey};
use crate::context::Context;
use crate::pages::health;
use crate::parts::{self, Tone};
use crate::units;

pub(super) fn verdict(context: &Context<'_>, survey: &Survey, health: &ClusterHealth) -> Markup {
    let ((reached, voters), tolerated) = (survey.voters(), health.failure_tolerance());
    let (leader, tolerated) = if health::is_unknown(health) {
        (survey.best.leader, "–".to_owned())
    } else {
        (health.leader, tolerated.to_string())
    };
    let quorum = voters / 2 + 1;
    let leads = survey.members.iter().find(|asked| Some(asked.member.id) == leader);
    let quorum_ack_ms = leads.and_then(|asked| asked.said.as_ref().ok()?.own.quorum_ack_ms);
    html! {
        div.card {
            (health::badge(context, health))
            div.figures {
                (figure(context.text("Leader", "leader"), leader.map_or_else(|| "–".to_owned(), |leader| parts::member(context, &survey.best, leader))))
                (figure(context.text("Leader epoch", "leader epoch"), survey.best.epoch.to_string()))
                (figure(context.text("Voting JobManagers reachable", "已連上的投票成員"), format!("{reached} / {voters}")))
                (figure(context.text("Needed for a quorum", "法定多數"), quorum.to_string()))
                (figure(context.text("JobManager failures tolerated", "可容忍故障數"), tolerated))
                (figure(context.text("Leader last confirmed by a quorum", "上次多數確認"), ago(context, quorum_ack_ms)))
            }
            @if !health.reasons.is_empty() { (health::reasons(context, &health.reasons)) }
        }
    }
}

fn figure(name: &str, value: String) -> Markup {
    html! { div { span.muted { (name) } strong { (value) } } }
}

/// Below a second the number changes with every look and says nothing.
fn ago(context: &Context<'_>, ms: Option<u64>) -> String {
    match ms {
        None => "–".to_owned(),
        Some(0..1000) => context.text("less than 1 s ago", "不到 1 秒前").to_owned(),
        Some(ms) => format!("{} {}", units::duration(ms), context.text("ago", "前")),
    }
}

pub(super) fn cards(context: &Context<'_>, survey: &Survey, health: &ClusterHealth) -> Markup {
    html! { div.cards { @for asked in &survey.members {
        (card(context, survey, asked, health.member(asked.member.id).and_then(|member| member.round_trip_us)))
    } } }
}

/// In steps, so that a card is not sent anew every second.
fn up(ms: u64) -> String {
    if ms < 10_000 { "< 10 s".to_owned() } else { units::duration(ms / 10_000 * 10_000) }
}

fn card(context: &Context<'_>, survey: &Survey, Asked { member, said }: &Asked, round_trip_us: Option<u64>) -> Markup {
    let facts = |said: &ClusterStatus| {
        let own = &said.own;
        // The answers were given at once, so what the best of them has applied is the mark for all.
        let lag = member.lag.unwrap_or_else(|| survey.best.applied.saturating_sub(said.applied));
        html! { dl.facts {
            dt { (context.text("Raft entries applied", "已套用")) } dd { (units::count(said.applied)) }
            dt { (context.text("Raft entries behind", "落後")) } dd { (units::count(lag)) }
            dt { (context.text("Last leader contact", "上次收到 leader 訊息")) } dd { (ago(context, said.age_ms)) }
            @if let Some(us) = round_trip_us {
                dt { (context.text("Round trip to leader", "往返時間")) } dd { (us.div_ceil(1000)) " ms" }
            }
            dt { (context.text("Raft snapshot index", "快照")) } dd { (units::count(own.snapshot)) }
            dt { (context.text("Version", "版本")) } dd { (own.version) }
            dt { (context.text("Uptime", "運作時間")) } dd { (up(own.uptime_ms)) }
        } }
    };
    html! {
        article.card aria-label=(member.name) {
            div.row.apart { h2 { (member.name) } (role(context, member.voter, said.as_ref().ok())) }
            p.muted.mono { (member.address) }
            @match said {
                Ok(said) => (facts(said)),
                Err(reason) => p { (reason) },
            }
        }
    }
}

fn role(context: &Context<'_>, votes: bool, said: Option<&ClusterStatus>) -> Markup {
    let (tone, text) = match said.map(|said| (said.own.role, said.own.maintenance)) {
        None => (Tone::Bad, context.text("unreachable", "無法連上")),
        Some((MemberRole::Leader, _)) if said.is_some_and(ClusterStatus::lacks_quorum) => {
            (Tone::Bad, context.text("no quorum", "沒有法定多數"))
        }
        Some((MemberRole::Leader, _)) => (Tone::Good, context.text("leader", "leader")),
        Some((_, true)) => (Tone::Warn, context.text("maintenance", "維護中")),
        Some((MemberRole::Candidate, _)) => (Tone::Warn, context.text("candidate", "候選者")),
        Some((MemberRole::Follower, _)) if votes => (Tone::Plain, context.text("follower", "跟隨者")),
        Some((MemberRole::Follower | MemberRole::Learner, _)) => (Tone::Plain, context.text("learner", "學習者")),
    };
    parts::badge(tone, text)
}

/// A row for each member's own view. A leader that was cut off shows here: it still names itself, in an older epoch.
pub(super) fn views(context: &Context<'_>, survey: &Survey) -> Markup {
    let label = context.text("Leader as seen by each JobManager", "各成員認定的 leader");
    html! {
        h2 { (label) }
        (parts::wide(label, html! { table.named {
            thead { tr {
                th scope="col" { (context.text("Seen by", "詢問對象")) }
                @for Asked { member, .. } in &survey.members { th scope="col" { (member.name) } }
                th.num scope="col" { (context.text("Leader epoch", "leader epoch")) }
            } }
            tbody { @for Asked { member, said } in &survey.members { tr {
                th scope="row" { (member.name) }
                @match said {
                    Ok(said) => {
                        @for other in &survey.members { td { @if said.leader == Some(other.member.id) {
                            (parts::badge(if said.leader == survey.best.leader { Tone::Good } else { Tone::Bad }, context.text("leader", "leader")))
                        } } }
                        td.num { (said.epoch) }
                    }
                    Err(_) => {
                        td.muted colspan=(survey.members.len()) { (context.text("unreachable", "無法連上")) }
                        td.num { "–" }
                    }
                }
            } } }
        } }))
    }
}
