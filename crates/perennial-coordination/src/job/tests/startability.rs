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
fn a_job_counts_as_unstarted_until_this_leader_has_seen_an_executor() {
    let mut f = Fixture::recovered(Joined, JobStatus::Running, &[]);
    f.here("a", None);
    assert!(f.job.ends_unstarted());
    f.here("b", Some(&[(1, ExecutionState::Running)]));
    assert!(!f.job.ends_unstarted());
}

#[test]
fn a_job_counts_as_unstarted_after_a_start_has_failed() {
    let mut f = Fixture::placed(Joined, always());
    f.ready("a");
    assert!(!f.job.ends_unstarted());
    f.refused("b", CommandKind::StartExecutor);
    assert!(f.job.ends_unstarted());
}
