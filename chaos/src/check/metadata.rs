//! The JobManagers act as one: an epoch has one leader, and requests are linearizable.

use std::collections::{BTreeMap, HashMap};

use super::{Finding, Timeline, at};
use crate::evidence::{Answer, Evidence, Life, Request, What};

pub(super) fn findings(evidence: &Evidence, timeline: &Timeline<'_>) -> impl Iterator<Item = Finding> {
    [one_leader(evidence, timeline)]
        .into_iter()
        .chain(evidence.scenario.file.load.clients.then(|| linearizable(evidence)))
}

fn one_leader(evidence: &Evidence, timeline: &Timeline<'_>) -> Finding {
    let mut leaders = BTreeMap::new();
    let witness = evidence.events.iter().find_map(|event| {
        let What::View { member, cluster, epoch, leader: Some(leader) } = &event.what else { return None };
        let first = *leaders.entry((cluster, epoch)).or_insert(leader);
        (first != leader).then(|| {
            format!(
                "at {}, JobManager {member} reports {leader} as the leader in Raft term {epoch}, but {first} won \
                 that term",
                at(event.us)
            )
        })
    });
    Finding::new("each leader epoch has one leader", timeline.reigns.len(), "epoch", witness)
}

/// When the answers about one job came.
#[derive(Default)]
struct History {
    /// A cancellation was sent.
    cancelling_us: Option<u64>,
    /// The first answer that shows the cancellation.
    cancelled_us: Option<u64>,
}

/// A job is a register that goes from alive to cancelled, and reads begin after its submission was acknowledged. So a history is
/// linearizable if each answer lies between the newest answer before its request and the newest request before its answer.
fn linearizable(evidence: &Evidence) -> Finding {
    let (mut histories, mut count) = (HashMap::<&str, History>::new(), 0);
    let mut witness = None;
    for event in &evidence.events {
        let What::Request(Request { began_us, member, job, answer, .. }) = &event.what else { continue };
        let history = histories.entry(job).or_default();
        let was_cancelled = history.cancelled_us.filter(|us| us < began_us);
        let wrong = match (answer, was_cancelled) {
            (Answer::SubmittedAgain(other), _) if other != job => {
                Some(format!("a retry of the same submission created a second job, {other}"))
            }
            // An unknown job is wrong only before its cancellation, because the cluster drops ended jobs.
            (Answer::Read(Life::Unknown), None) => {
                Some("the JobManager does not know the job, whose submission was acknowledged".to_owned())
            }
            (Answer::Read(Life::Alive), Some(us)) => Some(format!(
                "the JobManager shows the job as active, although its cancellation was already \
                    confirmed at {}",
                at(us)
            )),
            (Answer::Read(Life::Cancelled), _) if history.cancelling_us.is_none() => {
                Some("the JobManager shows a cancellation that was never requested".to_owned())
            }
            _ => None,
        };
        match answer {
            Answer::Cancelling => history.cancelling_us = Some(event.us),
            Answer::Cancelled | Answer::Read(Life::Cancelled) => _ = history.cancelled_us.get_or_insert(event.us),
            _ => {}
        }
        count += usize::from(*answer != Answer::Cancelling);
        witness = witness.or(wrong.map(|wrong| {
            format!(
                "{member} answered a request about job {job} incorrectly at \
                {}: {wrong}",
                at(*began_us)
            )
        }));
    }
    Finding::new("submissions, cancellations and reads are linearizable", count, "request", witness)
}
