//! Wishes for another parallelism, as they are recorded and moved on.

use perennial_types::{JobVertex, MaxParallelism, RescaleMove, RescaleStep, VertexParallelism};

use super::*;
use crate::kv::rescale::{Rescales, RescalesOfJobs};

fn vertex() -> VertexId {
    VertexId::from_bytes([5; 16])
}

/// A running job of one vertex with two subtasks, both placed at attempt 3.
fn running() -> Map {
    let mut map = Map::default();
    map.run(add_artifact_command(DIGEST, &[1]));
    let mut submit = submit_command(job(1), request(1));
    if let Command::SubmitJob { graph, .. } = &mut submit {
        graph.vertices.push(JobVertex {
            id: vertex(),
            name: "map".to_owned(),
            parallelism: 2,
            max_parallelism: MaxParallelism::default_for(2),
            max_parallelism_is_set: false,
            slot_sharing_group: "default".to_owned(),
            operators: Vec::new(),
        });
    }
    map.run(submit);
    map.run(place(job(1), &[attempt(0, 3), attempt(1, 3)]));
    map.run(set(job(1), JobStatus::Created));
    map.run(set(job(1), JobStatus::Running));
    map
}

fn to(parallelism: u32) -> VertexParallelism {
    vec![(vertex(), parallelism)]
}

fn want(name: u8, parallelism: u32) -> Command {
    Command::RescaleJob { job: job(1), request: request(name), wanted: to(parallelism), at_ms: 40 }
}

fn advance(name: u8, advance: RescaleMove) -> Command {
    Command::AdvanceRescale { job: job(1), request: request(name), advance, at_ms: 50 }
}

fn stop(back: Option<&str>) -> RescaleMove {
    RescaleMove::Stop { back: back.map(str::to_owned) }
}

fn known(map: &Map) -> Rescales {
    read::<RescalesOfJobs>(map, &job(1)).unwrap().expect("a wish is known")
}

fn parallelism(map: &Map) -> u32 {
    read::<kv::job_graph::JobGraphs>(map, &job(1)).unwrap().expect("it has a graph").graph.vertices[0].parallelism
}

#[test]
fn a_wish_changes_the_graph_once_its_tasks_have_ended_and_is_no_restart() {
    let mut map = running();
    assert_eq!(map.run(want(7, 4)), Outcome::Done);
    assert_eq!(map.run(want(7, 4)), Outcome::Ignored, "it finds its answer again");
    assert_eq!(map.run(want(8, 3)), Outcome::RescaleUnderWay(job(1)));
    assert_eq!((parallelism(&map), map.head(job(1)).status), (2, JobStatus::Running));

    assert_eq!(map.run(advance(7, RescaleMove::Reshape { first_attempt: 4 })), Outcome::NoSuchRescale(job(1)));
    assert_eq!(map.run(advance(8, stop(None))), Outcome::NoSuchRescale(job(1)));
    assert_eq!(map.run(advance(7, stop(None))), Outcome::Done);
    assert_eq!(map.run(advance(7, stop(None))), Outcome::Ignored);
    let head = map.head(job(1));
    assert_eq!((head.status, head.restarts), (JobStatus::Restarting, 0));
    assert_eq!(map.executions(job(1)).len(), 2, "a new leader has to know what it waits for");

    assert_eq!(map.run(advance(7, RescaleMove::Reshape { first_attempt: 4 })), Outcome::Done);
    assert_eq!(map.run(advance(7, RescaleMove::Reshape { first_attempt: 4 })), Outcome::Ignored);
    assert_eq!((parallelism(&map), map.executions(job(1)).len(), known(&map).first_attempt), (4, 0, 4));

    assert_eq!(map.run(advance(7, RescaleMove::Finish)), Outcome::Done);
    assert_eq!(map.run(advance(7, RescaleMove::Finish)), Outcome::Ignored);
    assert_eq!(map.head(job(1)).status, JobStatus::Running);
    assert_eq!(map.run(want(7, 9)), Outcome::Ignored, "the request has had its answer");
    assert_eq!(map.run(want(9, 1)), Outcome::Done);
    assert_eq!(known(&map).first_attempt, 4, "attempts are never used again");
}

#[test]
fn a_wish_is_given_up_before_or_after_the_graph_has_changed() {
    let mut map = running();
    map.run(want(7, 4));
    map.run(set(job(1), JobStatus::Restarting));
    assert_eq!(map.run(advance(7, RescaleMove::GiveUp { reason: "no slots".to_owned() })), Outcome::Done);
    assert_eq!(known(&map).newest.given_up.as_deref(), Some("no slots"));
    assert_eq!((parallelism(&map), map.head(job(1)).status), (2, JobStatus::Restarting));

    map.run(want(8, 4));
    map.run(advance(8, stop(None)));
    map.run(advance(8, RescaleMove::Reshape { first_attempt: 4 }));
    assert_eq!(map.run(advance(8, stop(Some("lost")))), Outcome::Done);
    assert_eq!(map.run(advance(8, stop(Some("lost")))), Outcome::Ignored);
    assert_eq!(map.run(advance(8, RescaleMove::Reshape { first_attempt: 5 })), Outcome::Done);
    assert_eq!(parallelism(&map), 2);
    assert_eq!(map.run(advance(8, stop(Some("lost again")))), Outcome::NoSuchRescale(job(1)), "there is no way back");
    map.run(advance(8, RescaleMove::Finish));
    let newest = known(&map).newest;
    assert_eq!((newest.step, newest.given_up.as_deref()), (RescaleStep::Done, Some("lost")));
}

#[test]
fn a_rescale_is_withdrawn_after_the_graph_has_changed_only_behind_the_feature_gate() {
    let mut map = running();
    map.run(want(7, 4));
    map.run(advance(7, stop(None)));
    map.run(advance(7, RescaleMove::Reshape { first_attempt: 4 }));
    let withdraw = || advance(7, RescaleMove::GiveUp { reason: "replaced".to_owned() });
    assert_eq!(map.run(withdraw()), Outcome::NoSuchRescale(job(1)));
    map.run(Command::RequireLevel { level: 8 });
    assert_eq!(map.run(withdraw()), Outcome::Done);
    assert_eq!((parallelism(&map), map.head(job(1)).status), (4, JobStatus::Restarting));
    assert_eq!(map.run(want(8, 2)), Outcome::Done);
}

#[test]
fn what_a_job_has_already_is_done_at_once_and_a_job_that_ends_takes_no_wish() {
    let mut map = running();
    assert_eq!(map.run(want(7, 2)), Outcome::Done);
    assert_eq!(known(&map).newest.step, RescaleStep::Done);
    map.run(Command::CancelJob { job: job(1), request: request(8), at_ms: 20 });
    assert_eq!(map.run(want(9, 4)), Outcome::AlreadyEnded(job(1), JobStatus::Cancelling));
    map.run(end_command(job(1), JobStatus::Canceled));
    assert_eq!(map.run(want(9, 4)), Outcome::AlreadyEnded(job(1), JobStatus::Canceled));
    assert_eq!(
        map.run(Command::RescaleJob { job: job(5), request: request(9), wanted: to(1), at_ms: 1 }),
        Outcome::UnknownJob(job(5))
    );
    map.run(Command::ForgetJobs { jobs: vec![job(1)] });
    assert_eq!(read::<RescalesOfJobs>(&map, &job(1)).unwrap(), None);
}
