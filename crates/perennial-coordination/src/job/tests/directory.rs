//! Whose the directory of the checkpoints is, and what it knows better than the log.

use perennial_types::{CheckpointId, ExecutionState, JobStatus};

use super::fixture::Shape::Joined;
use super::fixture::*;
use crate::checkpoint::CheckpointRecord;
use crate::execution_graph::Recovered;
use crate::job::*;

fn record_of(counter: u64, in_flight: &[u64], completed: u64) -> CheckpointRecord {
    CheckpointRecord {
        counter,
        in_flight: in_flight.iter().copied().map(CheckpointId).collect(),
        completed: Some(stored(CheckpointId(completed))),
        requests: Vec::new(),
    }
}

/// A running job that a new leader has found, with both tasks at attempt 3. Its directory is being looked at; the log has checkpoint 8, and 9 in
/// flight.
fn found() -> Fixture {
    let placed =
        |(name, task)| Recovered { attempt: Joined.attempt(task, 3), assignment: at(name, 0), finished: false };
    let executions = [("a", 0), ("b", 1)].map(placed).to_vec();
    let record = Record { checkpoints: record_of(9, &[9], 8), ..record(JobStatus::Running, executions) };
    let job = Job::recover(Joined.graph(), PATIENCE, losses_only(), every_second(), record);
    let mut f = Fixture { job, shape: Joined, now_ms: 9 };
    assert!(f.apply(Event::Directory(Directory::Sought)).is_empty());
    assert_eq!(f.apply(Event::Start), ["timer Reconciliation"], "what is in flight may be complete");
    f
}

fn adopted() -> Fixture {
    let mut f = found();
    f.here("a", Some(&[(0, ExecutionState::Running)]));
    f.here("b", Some(&[(1, ExecutionState::Running)]));
    assert_eq!(f.job.status(), JobStatus::Running);
    f
}

#[test]
fn the_log_is_right_when_the_directory_has_nothing_newer() {
    let mut f = adopted();
    let effects = f.apply(Event::Directory(Directory::Ours(None)));
    assert_eq!(effects, ["abort 9", "reserve 10", "timer Checkpoint"]);
}

/// The numbers of the log had been given to these tasks, and they did not answer.
#[test]
fn adopted_tasks_go_on_behind_the_numbers_that_the_directory_has() {
    let mut f = adopted();
    let effects = f.apply(Event::Directory(Directory::Ours(Some(record_of(1057, &[], 57)))));
    let expected = ["a@50: notify 57/-", "b@50: notify 57/-", "reserve 1058", "timer Checkpoint"];
    assert_eq!(effects, expected);
    assert_eq!(f.attempts(), [3, 3], "nothing is started anew");
}

#[test]
fn lost_tasks_wait_for_the_directory_and_start_from_the_newest_checkpoint_there() {
    let mut f = found();
    f.here("a", None);
    assert_eq!(f.here("b", None), ["record RESTARTING"]);
    let effects = f.apply(Event::Directory(Directory::Ours(Some(record_of(1057, &[], 57)))));
    assert_eq!(effects.last().map(String::as_str), Some("place a b"), "{effects:?}");
    assert_eq!(f.attempts(), [109, 109], "hidden files of attempts that the log does not know are left alone");
    f.recorded(IntentKind::Placement, 60);
    f.ready("a");
    assert_eq!(f.ready("b"), ["a@60: deploy #109 from 57", "b@60: deploy #109 from 57"]);
}

/// A backup of production is tried out: the copy must not write where production does.
#[test]
fn nothing_runs_while_the_directory_is_another_clusters() {
    let denied = |reason: &str| Event::Directory(Directory::Denied(reason.to_owned()));
    let mut f = adopted();
    let effects = f.apply(denied("it lives"));
    assert!(effects.contains(&"a@50: cancel #3".to_owned()), "{effects:?}");
    assert!(f.apply(denied("it lives on")).is_empty());
    assert_eq!(f.job.wait(), Some((perennial_types::WaitCause::CheckpointDirectory, "it lives on")));
    f.report("a", 0, ExecutionState::Canceled);
    assert!(f.report("b", 1, ExecutionState::Canceled).is_empty());
    assert_eq!(f.apply(Event::Directory(Directory::Ours(None))).last().map(String::as_str), Some("place a b"));
}

/// A TaskManager has tasks that were placed after the point to which the log went back.
#[test]
fn attempts_that_the_log_does_not_know_are_stopped_and_their_numbers_not_used_again() {
    let mut f = Fixture::recovered(Joined, JobStatus::Running, &[]);
    let newer = |task| (Joined.attempt(task, 7), ExecutionState::Running);
    assert_eq!(f.here_with("a", Some(&[newer(0)])), ["a@50: cancel #7"]);
    f.here_with("b", Some(&[newer(1)]));
    assert_eq!(f.attempts(), [8, 8]);
}

#[test]
fn tasks_of_the_previous_leader_that_start_during_the_check_are_adopted() {
    let mut f = Fixture::recovered(Joined, JobStatus::Created, &[]);
    f.apply(Event::Directory(Directory::Sought));
    f.here("a", Some(&[]));
    f.here("b", Some(&[]));
    f.report("a", 0, ExecutionState::Running);
    f.here("b", Some(&[(1, ExecutionState::Running)]));
    assert!(f.apply(Event::Directory(Directory::Ours(None))).is_empty());
    assert_eq!(f.job.status(), JobStatus::Running);
}
