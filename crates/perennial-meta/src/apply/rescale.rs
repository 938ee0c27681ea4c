//! Wishes to run a job at another parallelism: recorded, moved on, and what the new parallelism does to what is placed.

use perennial_types::{JobStatus, RequestId, Rescale, RescaleMove, RescaleStep, VertexParallelism};

use super::{Applied, drop_executions, enter};
use crate::command::Outcome;
use crate::kv::rescale::{Rescales, RescalesOfJobs};
use crate::kv::{self, View, put, read};
use crate::record::JobHead;

/// Records a wish, unless another one is under way.
pub(super) fn want(
    view: &impl View,
    head: &JobHead,
    request: RequestId,
    wanted: VertexParallelism,
    at_ms: u64,
) -> Applied {
    let job = head.job;
    let known = read::<RescalesOfJobs>(view, &job)?;
    match &known {
        Some(known) if known.knows(request) => return Ok((Outcome::Ignored, Vec::new())),
        Some(known) if known.newest.is_under_way() => return Ok((Outcome::RescaleUnderWay(job), Vec::new())),
        _ => {}
    }
    if head.desired.ends(head.status) {
        return Ok((Outcome::AlreadyEnded(job, head.status), Vec::new()));
    }
    let Some(planned) = read::<kv::job_graph::JobGraphs>(view, &job)? else {
        return Ok((Outcome::UnknownJob(job), Vec::new()));
    };
    let before = planned.graph.parallelism();
    let step = if wanted == before { RescaleStep::Done } else { RescaleStep::Wanted };
    let newest = Rescale { request, wanted, before, step, given_up: None, at_ms };
    Ok((Outcome::Done, vec![put::<RescalesOfJobs>(&job, &Rescales::with(known, newest))]))
}

/// Moves a wish on. The same again is without effect; what does not follow from where it stands is refused.
pub(super) fn advance(
    view: &impl View,
    mut head: JobHead,
    request: RequestId,
    advance: RescaleMove,
    at_ms: u64,
) -> Applied {
    let job = head.job;
    let refused = Ok((Outcome::NoSuchRescale(job), Vec::new()));
    let Some(mut known) = read::<RescalesOfJobs>(view, &job)?.filter(|known| known.newest.request == request) else {
        return refused;
    };
    // That tasks restart for it is no failure, and is not counted as one.
    let status = match advance {
        RescaleMove::Stop { .. } => JobStatus::Restarting,
        RescaleMove::Finish => JobStatus::Running,
        RescaleMove::Reshape { .. } | RescaleMove::GiveUp { .. } => head.status,
    };
    let mut changes = Vec::new();
    let newest = &mut known.newest;
    match (advance, newest.step) {
        (RescaleMove::Stop { back }, RescaleStep::Stopping) if back == newest.given_up => {
            return Ok((Outcome::Ignored, Vec::new()));
        }
        (RescaleMove::Stop { back: None }, RescaleStep::Wanted) => newest.step = RescaleStep::Stopping,
        (RescaleMove::Stop { back: Some(reason) }, RescaleStep::Reshaped) if newest.given_up.is_none() => {
            newest.step = RescaleStep::Stopping;
            newest.given_up = Some(reason);
            std::mem::swap(&mut newest.wanted, &mut newest.before);
        }
        (RescaleMove::Reshape { .. }, RescaleStep::Reshaped) => return Ok((Outcome::Ignored, Vec::new())),
        (RescaleMove::Reshape { first_attempt }, RescaleStep::Stopping) => {
            newest.step = RescaleStep::Reshaped;
            known.first_attempt = first_attempt;
            changes.extend(drop_executions(view, job)?);
            if let Some(mut planned) = read::<kv::job_graph::JobGraphs>(view, &job)? {
                planned.graph.set_parallelism(&known.newest.wanted);
                changes.push(put::<kv::job_graph::JobGraphs>(&job, &planned));
            }
        }
        (RescaleMove::GiveUp { reason }, RescaleStep::Wanted) => {
            newest.step = RescaleStep::Done;
            newest.given_up = Some(reason);
        }
        // Members of 0.1.5 refuse this.
        (RescaleMove::GiveUp { reason }, RescaleStep::Reshaped) if read::<kv::level::Level>(view, &())? >= Some(8) => {
            newest.step = RescaleStep::Done;
            newest.given_up = Some(reason);
        }
        (RescaleMove::GiveUp { .. } | RescaleMove::Finish, RescaleStep::Done) => {
            return Ok((Outcome::Ignored, Vec::new()));
        }
        (RescaleMove::Finish, RescaleStep::Reshaped) => newest.step = RescaleStep::Done,
        _ => return refused,
    }
    if status != head.status && head.status.may_become(status) {
        enter(&mut head, status, at_ms);
        changes.push(put::<kv::job::Job>(&job, &head));
    }
    changes.push(put::<RescalesOfJobs>(&job, &known));
    Ok((Outcome::Done, changes))
}
