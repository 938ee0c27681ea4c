//! All remembered take-overs: how long they usually take, and which ones there were.

use maud::{Markup, html};
use perennial_client::LeadershipSummary;
use perennial_types::{ElectionCause, TakeOver};

use super::survey::Survey;
use super::take_over::{cause, names, precise};
use crate::context::Context;
use crate::link;
use crate::pages::View;
use crate::parts::{self, Paged};
use crate::units;

/// An election is over long before. One that took longer had to wait until a majority was there again.
const ELECTION_US_MAX: u64 = 10_000_000;

/// Whether a member took over from a leader that was lost. When the majority was lost as well, the time it took says nothing of
/// failovers.
fn is_failover(how: &TakeOver) -> bool {
    matches!(how.cause, ElectionCause::ProcessGone | ElectionCause::Silence) && how.elected_us <= ELECTION_US_MAX
}

/// Microseconds of one phase over several take-overs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Usual {
    p50: u64,
    p99: u64,
}

/// Of each phase in its order; `None` when it was never measured.
fn usual<'t>(of: impl Iterator<Item = &'t TakeOver> + Clone) -> [Option<Usual>; 5] {
    std::array::from_fn(|phase| {
        let mut all: Vec<u64> = of.clone().filter_map(|how| how.phases().get(phase).and_then(|(_, us)| *us)).collect();
        all.sort_unstable();
        Some(Usual { p50: units::percentile(&all, 50)?, p99: units::percentile(&all, 99)? })
    })
}

pub(super) fn table(context: &Context<'_>, newest_first: &[LeadershipSummary]) -> Markup {
    let all = newest_first.iter().filter_map(|one| one.take_over);
    let failovers: Vec<TakeOver> = all.clone().filter(is_failover).collect();
    let handed: Vec<TakeOver> = all.filter(|how| how.cause == ElectionCause::HandedOver).collect();
    let (of_failovers, of_handed) = (usual(failovers.iter()), usual(handed.iter()));
    let cells = |usual: Option<Usual>| {
        html! {
            @match usual {
                Some(Usual { p50, p99 }) => { td.num { (precise(p50)) } td.num { (precise(p99)) } }
                None => { td.num { "–" } td.num { "–" } }
            }
        }
    };
    html! {
        h2 { (context.text("Duration of leader changes", "需時統計")) }
        (parts::wide(context.text("Duration of leader changes", "接手需時"), html! { table.named {
            thead {
                tr {
                    th scope="col" rowspan="2" { (context.text("Time to reach phase", "距失聯")) }
                    th.num scope="colgroup" colspan="2" { (context.text("Failovers", "容錯移轉")) ": " (failovers.len()) }
                    th.num scope="colgroup" colspan="2" { (context.text("Planned transfers", "主動移交")) ": " (handed.len()) }
                }
                tr { @for name in ["p50", "p99", "p50", "p99"] { th.num scope="col" { (name) } } }
            }
            tbody {
                @for ((name, failover), handed) in names(context).into_iter().zip(of_failovers).zip(of_handed) {
                    tr { th scope="row" { (name) } (cells(failover)) (cells(handed)) }
                }
            }
        } }))
    }
}

/// Each remembered leadership; a link shows it to scale.
pub(super) fn list(context: &Context<'_>, view: &View, survey: &Survey, newest_first: &[LeadershipSummary]) -> Markup {
    let paged = Paged::new(view, newest_first.iter().collect());
    html! {
        h2 { (context.text("Leader history", "歷任 leader")) }
        (parts::wide(context.text("Leader history", "歷任 leader"), html! { table.named {
            thead { tr {
                th scope="col" { (context.text("Leader epoch", "leader epoch")) }
                th scope="col" { (context.text("Leader", "leader")) }
                th scope="col" { (context.text("Since", "開始時間")) }
                th scope="col" { (context.text("Cause", "原因")) }
                th.num scope="col" { (context.text("Time without leader", "恢復服務")) }
                th.num scope="col" { (context.text("Jobs taken over without restart", "接手作業")) }
                th.num scope="col" { (context.text("Jobs restarted", "重啟作業")) }
            } }
            tbody { @for one in &paged.items { tr {
                td { @match one.take_over {
                    Some(_) => a href=(link::with(view, "epoch", &one.epoch.to_string())) { (one.epoch) },
                    None => (one.epoch),
                } }
                td { (parts::member(context, &survey.best, one.leader)) }
                td.nowrap { (parts::time(one.at_ms)) }
                @match one.take_over {
                    Some(how) => {
                        td { (cause(context, how.cause)) }
                        td.num { (precise(how.first_commit_us)) }
                        td.num { (how.jobs_adopted) }
                        td.num { (how.jobs_restarted) }
                    }
                    None => { td { "–" } td.num { "–" } td.num { "–" } td.num { "–" } }
                }
            } } }
        } }))
        (paged.pager(context, view))
    }
}

#[cfg(test)]
mod tests {
    use super::super::take_over::testing::take_over;
    use super::*;

    #[test]
    fn a_lost_majority_is_no_slow_failover() {
        let how = |cause, elected_us| take_over(cause, [Some(elected_us), Some(elected_us), None, None, None]);
        assert!(is_failover(&how(ElectionCause::ProcessGone, 18_000)));
        assert!(!is_failover(&how(ElectionCause::ProcessGone, 90_000_000)));
        assert!(!is_failover(&how(ElectionCause::HandedOver, 14_000)));
    }

    #[test]
    fn a_phase_that_did_not_happen_is_left_out() {
        let how =
            |elected, attached| take_over(ElectionCause::Silence, [Some(elected), Some(elected), attached, None, None]);
        let all = [how(10, None), how(30, Some(90)), how(20, None)];
        let [elected, _, attached, adopted, _] = usual(all.iter());
        assert_eq!(elected, Some(Usual { p50: 20, p99: 30 }));
        assert_eq!((attached, adopted), (Some(Usual { p50: 90, p99: 90 }), None));
    }
}
