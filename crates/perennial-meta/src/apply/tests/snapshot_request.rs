//! Snapshots that users ask for: each row of the diagram in `apply/snapshot_request.rs`.

use perennial_types::{CheckpointId, SnapshotKind, SnapshotRequest};

use super::checkpoint::{complete_kind, reserve_kind};
use super::*;
use crate::kv::snapshot_requests::{OPEN_MAX, SETTLED_MAX, SnapshotRequests};
use crate::record::{RequestedSnapshot, SnapshotOutcome};

fn savepoint(n: u8) -> SnapshotRequest {
    let directory = Some("/s/savepoint-0badc0".to_owned());
    SnapshotRequest { request: request(n), kind: SnapshotKind::Savepoint, directory, salt: 0 }
}

fn ask(n: u8) -> Command {
    Command::RequestSnapshot { job: job(1), request: savepoint(n), at_ms: 40 }
}

fn fail(n: u8) -> Command {
    Command::FailSnapshot { job: job(1), request: request(n), reason: "why".to_owned() }
}

fn reserve_for(n: u8, checkpoint: u64, kind: SnapshotKind) -> Command {
    match reserve_kind(checkpoint, kind, &format!("/s-{checkpoint}"), &[]) {
        Command::ReserveCheckpoint { job, checkpoint, kind, directory, deleted, at_ms, .. } => {
            let request = Some(request(n));
            Command::ReserveCheckpoint { job, checkpoint, kind, directory, request, deleted, at_ms }
        }
        _ => unreachable!("that is what it makes"),
    }
}

fn complete(checkpoint: u64, kind: SnapshotKind) -> Command {
    complete_kind(checkpoint, kind, format!("/s-{checkpoint}"), 1)
}

fn running() -> Map {
    with_job(&[JobStatus::Created, JobStatus::Running])
}

fn failed(reason: &str) -> Option<SnapshotOutcome> {
    Some(SnapshotOutcome::Failed { reason: reason.to_owned() })
}

fn completed(checkpoint: u64) -> Option<SnapshotOutcome> {
    let location = format!("/s-{checkpoint}");
    Some(SnapshotOutcome::Completed { checkpoint: CheckpointId(checkpoint), location })
}

impl Map {
    fn requests(&self) -> Vec<RequestedSnapshot> {
        read::<SnapshotRequests>(self, &job(1)).unwrap().unwrap_or_default()
    }

    /// Asserts the requests there are, oldest first, with their answers.
    #[track_caller]
    fn check_requests(&self, expect: &[(u8, Option<SnapshotOutcome>)]) {
        let found: Vec<_> = self.requests().into_iter().map(|known| (known.request.request, known.outcome)).collect();
        let expect: Vec<_> = expect.iter().map(|(n, outcome)| (request(*n), outcome.clone())).collect();
        assert_eq!(found, expect);
    }
}

#[test]
fn a_request_is_open_until_a_checkpoint_of_it_is_completed_and_finds_its_answer_again() {
    let mut map = running();
    map.run_all([
        (ask(5), Outcome::Done),
        (ask(6), Outcome::Done),
        (ask(5), Outcome::Done),
        (reserve_for(5, 1, SnapshotKind::Savepoint), Outcome::Done),
    ]);
    map.check_requests(&[(5, None), (6, None)]);
    map.run_all([(complete(1, SnapshotKind::Savepoint), Outcome::Done), (ask(5), Outcome::Done)]);
    map.check_requests(&[(5, completed(1)), (6, None)]);
    map.run_all([(fail(5), Outcome::Ignored), (fail(9), Outcome::Ignored), (fail(6), Outcome::Done)]);
    map.check_requests(&[(5, completed(1)), (6, failed("why"))]);
}

/// The next leader aborts what the one before has left, and takes it again.
#[test]
fn an_aborted_try_leaves_the_request_open() {
    let mut map = running();
    let abort = Command::AbortCheckpoint { job: job(1), checkpoints: vec![CheckpointId(1)], reason: String::new() };
    map.run_all([
        (ask(5), Outcome::Done),
        (reserve_for(5, 1, SnapshotKind::Savepoint), Outcome::Done),
        (abort, Outcome::Done),
        (complete(1, SnapshotKind::Savepoint), Outcome::CheckpointUnknown(CheckpointId(1))),
    ]);
    map.check_requests(&[(5, None)]);
    map.run_all([
        (reserve_for(5, 2, SnapshotKind::Savepoint), Outcome::Done),
        (complete(2, SnapshotKind::Savepoint), Outcome::Done),
    ]);
    map.check_requests(&[(5, completed(2))]);
    map.check(&[], &[2], &[1]);
}

#[test]
fn a_request_fails_in_one_entry_with_what_is_in_flight_for_it() {
    let mut map = running();
    map.run_all([
        (ask(5), Outcome::Done),
        (reserve_for(5, 1, SnapshotKind::Suspend { drain: true }), Outcome::Done),
        (fail(5), Outcome::Done),
    ]);
    map.check_requests(&[(5, failed("why"))]);
    map.check(&[], &[], &[1]);
}

#[test]
fn a_checkpoint_that_was_asked_for_and_is_subsumed_answers_with_the_newer_one() {
    let mut map = running();
    map.run_all([
        (ask(5), Outcome::Done),
        (reserve_for(5, 1, SnapshotKind::FullCheckpoint), Outcome::Done),
        (reserve_kind(2, SnapshotKind::Checkpoint, "/c", &[]), Outcome::Done),
        (complete(2, SnapshotKind::Checkpoint), Outcome::Done),
    ]);
    map.check_requests(&[(5, completed(2))]);
    map.check(&[], &[2], &[1]);
}

#[test]
fn a_job_that_ends_fails_what_is_open_and_takes_no_more_but_knows_its_answers() {
    let mut map = running();
    map.run_all([
        (Command::RequestSnapshot { job: job(7), request: savepoint(5), at_ms: 1 }, Outcome::UnknownJob(job(7))),
        (ask(5), Outcome::Done),
        (fail(5), Outcome::Done),
        (ask(6), Outcome::Done),
        (end_command(job(1), JobStatus::Canceled), Outcome::Done),
        (ask(5), Outcome::Done),
        (ask(7), Outcome::AlreadyEnded(job(1), JobStatus::Canceled)),
        (fail(6), Outcome::AlreadyEnded(job(1), JobStatus::Canceled)),
    ]);
    map.check_requests(&[(5, failed("why")), (6, failed("the job has ended before: CANCELED"))]);
    map.run(Command::ForgetJobs { jobs: vec![job(1)] });
    assert!(map.entries.is_empty(), "{:?}", map.entries.keys());
}

#[test]
fn requests_and_answers_are_bounded() {
    let mut map = running();
    for n in 0..=SETTLED_MAX as u8 {
        map.run_all([(ask(n), Outcome::Done), (fail(n), Outcome::Done)]);
    }
    let known = map.requests();
    assert_eq!((known.len(), known[0].request.request), (SETTLED_MAX, request(1)), "the oldest is forgotten");
    for n in 100..100 + OPEN_MAX as u8 {
        map.run_all([(ask(n), Outcome::Done)]);
    }
    map.run_all([(ask(200), Outcome::TooManyRequests(job(1))), (ask(100), Outcome::Done)]);
    assert_eq!(map.requests().len(), SETTLED_MAX + OPEN_MAX);
}

#[test]
fn commands_keep_their_bytes() {
    let hex = |command: Command| perennial_types::hex(&command.encode());
    let (id, five) = ("01".repeat(16), "05".repeat(16));
    let directory: String = perennial_types::hex("/s/savepoint-0badc0".as_bytes());
    assert_eq!(hex(ask(5)), format!("010f{id}{five}010113{directory}0028"));
    assert_eq!(hex(fail(5)), format!("0110{id}{five}03776879"));
}
