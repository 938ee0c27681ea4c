//! Restarts away from faults, and what one incident costs.

use std::time::Duration;

use perennial_types::{ExecutionState, JobStatus, RestartMemory};

use super::fixture::Shape::{Apart, Joined};
use super::fixture::*;
use crate::job::*;
use crate::restart_strategy::{Policy, RestartStrategy};

/// The task on `a` cannot reach `b`, and both tasks have ended.
fn partitioned() -> (Fixture, Vec<String>) {
    let mut f = Fixture::running(Joined, losses_only());
    let failed = update(f.current(0), ExecutionState::Failed);
    let update = ExecutionUpdate { peer_lost: true, unreachable: Some(tm("b")), ..failed };
    f.apply(Event::Execution { taskmanager: tm("a"), update });
    let effects = f.report("b", 1, ExecutionState::Canceled);
    (f, effects)
}

#[test]
fn a_region_leaves_a_taskmanager_that_it_cannot_reach() {
    let (mut f, effects) = partitioned();
    assert_eq!(effects, ["relocate a b"]);
    assert_eq!(
        f.apply(Event::SlotsRelocated(vec![(at("b", 0), at("c", 1))])),
        ["release 0 on b", "b@20: stop", "place a c"]
    );
    assert_eq!(f.recorded(IntentKind::Placement, 40), ["c@40: start"]);
    assert!(f.done("b", CommandKind::StopExecutor).is_empty());
    assert_eq!(f.ready("c"), ["a@40: deploy #1", "c@40: deploy #1"]);
    assert_eq!(f.job.restarts(), 1);
}

#[test]
fn without_free_slots_it_restarts_in_place_and_asks_again_next_time() {
    let (mut f, _) = partitioned();
    assert_eq!(f.apply(Event::SlotsRelocated(Vec::new())), ["place a b"]);
    f.recorded(IntentKind::Placement, 40);
    f.lose_executor("b");
    f.report("a", 0, ExecutionState::Canceled);
    assert_eq!(f.apply(Event::TimerFired(Timer::Restart(1))), ["relocate a b"]);
}

#[test]
fn a_fault_is_forgotten_after_ten_minutes() {
    let mut f = Fixture::running(Apart, losses_only());
    f.apply(Event::TaskManagerWithdrawn { taskmanager: tm("a") });
    f.now_ms += 600_000;
    assert_eq!(f.lose_executor("a"), ["record RESTARTING", "place a"]);
}

#[test]
fn a_replacement_for_a_lost_slot_is_released() {
    let (mut f, _) = partitioned();
    f.lose("b");
    assert_eq!(f.apply(Event::SlotsRelocated(vec![(at("b", 0), at("c", 1))])), ["release 1 on c"]);
}

#[test]
fn a_task_leaves_a_full_disk_or_an_unfit_taskmanager_when_it_restarts() {
    let table = [
        ("No space left on device (os error 28)", false, "relocate a"),
        ("Disk quota exceeded (os error 122)", false, "relocate a"),
        ("division by zero", true, "relocate a"),
        ("division by zero", false, "place a"),
    ];
    for (failure, is_unfit, expected) in table {
        let mut f = Fixture::running(Apart, always());
        if is_unfit {
            assert!(f.apply(Event::TaskManagerWithdrawn { taskmanager: tm("a") }).is_empty(), "what runs continues");
        }
        let update = super::fixture::failed_with(f.current(0), failure);
        f.apply(Event::Execution { taskmanager: tm("a"), update });
        assert_eq!(f.apply(Event::TimerFired(Timer::Restart(1))), [expected], "{failure}");
    }
}

fn one_attempt() -> RestartStrategy {
    RestartStrategy::new(Policy::FixedDelay { attempts: 1, delay: Duration::ZERO }, RestartMemory::default(), 1)
}

#[test]
fn two_machines_that_are_lost_together_cost_one_attempt() {
    let mut f = Fixture::running(Apart, one_attempt());
    f.lose("a");
    f.lose("b");
    assert_eq!((f.job.status(), f.job.exceptions().len()), (JobStatus::Restarting, 1));
    assert_eq!(f.apply(Event::SlotsGranted(vec![at("c", 0), at("c", 1)])), ["place c c"]);
}

#[test]
fn a_restart_on_a_machine_that_is_gone_already_costs_no_attempt() {
    let mut f = Fixture::running(Apart, one_attempt());
    f.lose("a");
    f.apply(Event::SlotsGranted(vec![at("c", 0)]));
    f.recorded(IntentKind::Placement, 40);
    f.lose("c");
    assert_eq!(f.job.status(), JobStatus::Restarting);
    // A loss after the tasks were deployed may be their own doing.
    f.apply(Event::SlotsGranted(vec![at("d", 0)]));
    f.recorded(IntentKind::Placement, 50);
    f.ready("d");
    f.lose("d");
    assert_eq!(f.job.status(), JobStatus::Failing);
}

#[test]
fn a_job_that_must_not_restart_fails_for_a_loss_during_another_incident() {
    let mut f = Fixture::new(Apart, RestartStrategy::new(Policy::Never, RestartMemory::default(), 1));
    f.apply(Event::Start);
    f.apply(Event::SlotsGranted(slots()));
    // Nothing ran yet, so this loss is no restart.
    f.lose("a");
    f.recorded(IntentKind::Placement, 20);
    f.recorded(IntentKind::Deployment, 20);
    f.ready("b");
    f.report("b", 1, ExecutionState::Running);
    f.lose_executor("b");
    assert!(matches!(f.job.status(), JobStatus::Failing | JobStatus::Failed), "{:?}", f.job.status());
}
