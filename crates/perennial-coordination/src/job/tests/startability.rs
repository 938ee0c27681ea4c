//! Jobs that cannot start.

use perennial_types::{ExecutionState, JobStatus};

use super::fixture::Shape::Joined;
use super::fixture::*;
use crate::job::*;

fn refuse(f: &mut Fixture, name: &str) -> Vec<String> {
    f.apply(Event::ArtifactTooOld { taskmanager: tm(name) })
}

#[test]
fn a_job_with_a_too_old_artifact_frees_its_slots_and_waits_whatever_its_restart_strategy() {
    for strategy in [losses_only(), always()] {
        let mut f = Fixture::placed(Joined, strategy);
        f.recorded(IntentKind::Deployment, 21);
        assert_eq!(refuse(&mut f, "a"), ["record RESTARTING", "release 0 on a", "release 0 on b", "b@21: stop"]);
        assert!(refuse(&mut f, "b").is_empty());
        assert!(f.apply(Event::Directory(Directory::Ours(None))).is_empty());
        assert_eq!((f.job.status(), f.job.restarts(), f.job.is_artifact_too_old()), (JobStatus::Restarting, 1, true));

        assert_eq!(f.apply(Event::CancelRequested { index: 30 }), ["record CANCELED"]);
        assert!(f.job.ends_unstarted());
    }
}

#[test]
fn a_taskmanager_that_still_starts_the_artifact_does_not_end_the_wait() {
    let mut f = Fixture::placed(Joined, always());
    refuse(&mut f, "a");
    assert!(f.ready("b").is_empty());
    assert!(f.job.is_artifact_too_old() && f.job.ends_unstarted());
}

#[test]
fn a_job_counts_as_unstarted_until_all_its_tasks_run_under_this_leader() {
    let mut f = Fixture::recovered(Joined, JobStatus::Running, &[]);
    f.here("a", Some(&[(0, ExecutionState::Running)]));
    assert!(f.job.ends_unstarted());
    f.here("b", Some(&[(1, ExecutionState::Running)]));
    assert!(!f.job.ends_unstarted());
    assert!(Fixture::deployed(Joined, always()).job.ends_unstarted());
}

#[test]
fn a_running_job_that_is_cancelled_during_a_failover_does_not_count_as_unstarted() {
    let mut f = Fixture::recovered(Joined, JobStatus::Cancelling, &[]);
    f.here("a", Some(&[(0, ExecutionState::Running)]));
    assert!(!f.job.ends_unstarted());
}

#[test]
fn a_job_counts_as_unstarted_after_a_loss_but_not_after_a_failed_task() {
    type Fault = fn(&mut Fixture) -> Vec<String>;
    let faults: [(Fault, bool); 3] = [
        (|f| f.lose("a"), true),
        (|f| f.lose_executor("a"), true),
        (|f| f.report("a", 0, ExecutionState::Failed), false),
    ];
    for (fault, is_unstarted) in faults {
        let mut f = Fixture::running(Joined, always());
        fault(&mut f);
        assert_eq!(f.job.ends_unstarted(), is_unstarted);
    }
}
