//! Another parallelism for a job that runs.

use perennial_types::{CheckpointId, ExceptionKind, ExecutionState, JobStatus, RescaleStep, TaskSnapshot};

use super::fixture::Shape::Apart;
use super::fixture::*;
use crate::checkpoint::{CheckpointRecord, Settings};
use crate::job::*;

impl Fixture {
    fn want(&mut self, parallelism: u32) -> Vec<String> {
        let wish = wish(self.job.graph(), parallelism);
        self.apply(Event::RescaleRequested { index: 60, wish })
    }

    fn withdraw(&mut self, parallelism: u32, step: RescaleStep) -> Vec<String> {
        self.apply(Event::RescaleWithdrawn { request: wish(self.job.graph(), parallelism).request, step })
    }

    /// Checkpoint 1 of two running tasks is completed.
    fn with_checkpoint() -> Self {
        let mut f = Fixture::with(Apart, losses_only(), every_second());
        f.deploy();
        f.report("a", 0, ExecutionState::Running);
        f.report("b", 1, ExecutionState::Running);
        f.take_checkpoint(1);
        f
    }

    /// Both tasks answer, and it is completed.
    fn take_checkpoint(&mut self, number: u64) -> Vec<String> {
        let checkpoint = CheckpointId(number);
        self.recorded(IntentKind::ReserveCheckpoint(checkpoint), 30);
        for (name, task) in [("a", 0), ("b", 1)] {
            let (taskmanager, attempt, result) = (tm(name), self.current(task), Ok(TaskSnapshot::default()));
            self.apply(Event::Snapshot { taskmanager, attempt, checkpoint, result });
        }
        self.apply(Event::MetadataWritten { checkpoint, result: Ok(stored(checkpoint)) });
        self.recorded(IntentKind::CompleteCheckpoint(checkpoint), 31)
    }

    /// Both tasks are cancelled for a rescale.
    fn stopped(&mut self) -> Vec<String> {
        assert_eq!(self.recorded(IntentKind::StopForRescale, 70), ["a@70: cancel #0", "b@70: cancel #0"]);
        assert_eq!((self.job.status(), self.job.restarts()), (JobStatus::Restarting, 0), "it is no restart");
        assert!(self.report("a", 0, ExecutionState::Canceled).is_empty());
        self.report("b", 1, ExecutionState::Canceled)
    }
}

#[test]
fn each_wait_of_a_rescale_has_its_cause() {
    use perennial_types::WaitCause;
    let mut f = Fixture::with_checkpoint();
    f.want(3);
    f.apply(Event::SlotsMissing(crate::slot::Shortage { needed: 1, taskmanagers: Vec::new() }.to_string()));
    assert_eq!(f.job.wait().map(|(cause, _)| cause), Some(WaitCause::RescaleSlots));
    f.apply(Event::SlotsGranted(vec![at("c", 0)]));
    assert_eq!(f.job.wait().map(|(cause, _)| cause), Some(WaitCause::Rescale));
}

/// What takes long comes first: slots and executors, then a checkpoint. Only then the tasks stop.
#[test]
fn a_job_runs_until_slots_and_a_checkpoint_are_there() {
    let mut f = Fixture::with_checkpoint();
    assert_eq!(f.want(3), ["want 1", "timer Slots"]);
    f.apply(Event::SlotsMissing("needs 1 slot, 0 are free".to_owned()));
    assert_eq!(
        (f.job.status(), f.job.waiting_for()),
        (JobStatus::Running, "the new parallelism needs 1 slot, 0 are free")
    );
    assert_eq!(
        f.apply(Event::SlotsGranted(vec![at("c", 0)])),
        ["c@60: start", "timer Rescale", "reserve 2", "timer Checkpoint"]
    );
    f.ready("c");
    assert_eq!(f.job.status(), JobStatus::Running);
    let newest = f.take_checkpoint(2);
    assert_eq!(newest.last().map(String::as_str), Some("record stop"), "{newest:?}");
    assert_eq!(f.stopped(), ["record graph #1"]);
    assert_eq!(f.recorded(IntentKind::Reshape, 71), ["place a b c"]);
    assert_eq!(f.job.graph().vertices[0].parallelism, 3);
    assert_eq!(
        f.recorded(IntentKind::Placement, 72),
        ["a@72: deploy #1 from 2", "b@72: deploy #1 from 2", "c@72: deploy #1 from 2"],
        "executors that run are used"
    );
    for (name, subtask) in [("a", 0), ("b", 1)] {
        assert!(f.report(name, subtask, ExecutionState::Running).is_empty());
    }
    let update = update(Apart.attempt(2, 1), ExecutionState::Running);
    let told = f.apply(Event::Execution { taskmanager: tm("c"), update });
    assert_eq!(told, ["record rescaled", "reserve 3", "timer Checkpoint"]);
    assert_eq!((f.job.status(), f.job.waiting_for(), f.job.restarts()), (JobStatus::Running, "", 0));
}

/// Otherwise the download of the artifact would be part of the pause.
#[test]
fn tasks_stop_only_when_the_new_executors_are_ready() {
    let mut f = Fixture::with_checkpoint();
    f.want(3);
    f.apply(Event::SlotsGranted(vec![at("c", 0)]));
    let stop = "record stop".to_owned();
    assert!(!f.take_checkpoint(2).contains(&stop));
    assert_eq!(f.ready("c"), ["reserve 3", "timer Checkpoint"]);
    assert!(f.take_checkpoint(3).contains(&stop));
}

/// What it has no use for any more is given back.
#[test]
fn a_smaller_job_gives_back_slots_and_stops_executors() {
    let mut f = Fixture::with_checkpoint();
    f.want(1);
    f.take_checkpoint(2);
    f.stopped();
    assert_eq!(f.recorded(IntentKind::Reshape, 71), ["release 0 on b", "b@71: stop", "place a"]);
    assert_eq!(f.recorded(IntentKind::Placement, 72), ["a@72: deploy #1 from 2"]);
    assert!(f.done("b", CommandKind::StopExecutor).is_empty());
    assert_eq!(f.report("a", 0, ExecutionState::Running), ["record rescaled", "reserve 3", "timer Checkpoint"]);
    // The second subtask comes back under a number it never had.
    f.want(2);
    f.apply(Event::SlotsGranted(vec![at("b", 1)]));
    f.ready("b");
    let checkpoint = CheckpointId(3);
    f.recorded(IntentKind::ReserveCheckpoint(checkpoint), 80);
    let (taskmanager, attempt, result) = (tm("a"), f.current(0), Ok(TaskSnapshot::default()));
    f.apply(Event::Snapshot { taskmanager, attempt, checkpoint, result });
    f.apply(Event::MetadataWritten { checkpoint, result: Ok(stored(checkpoint)) });
    f.recorded(IntentKind::CompleteCheckpoint(checkpoint), 81);
    f.recorded(IntentKind::StopForRescale, 82);
    assert_eq!(f.report("a", 0, ExecutionState::Canceled), ["record graph #2"]);
    f.recorded(IntentKind::Reshape, 83);
    assert_eq!(f.attempts(), [2, 2]);
}

#[test]
fn without_slots_in_time_the_job_goes_on_and_says_so() {
    let mut f = Fixture::with_checkpoint();
    f.want(3);
    f.apply(Event::SlotsMissing("needs 1 slot, 0 are free".to_owned()));
    let given_up = f.apply(Event::TimerFired(Timer::Slots(2)));
    let reason = "the new parallelism needs 1 slot, 0 are free (waited 5 min, slot.request.timeout)";
    assert_eq!(given_up, [format!("record given up: {reason}"), "want 0".to_owned()]);
    assert_eq!((f.job.status(), f.job.waiting_for()), (JobStatus::Running, ""));
    let newest = f.job.exceptions().last().expect("it is remembered");
    assert_eq!(newest.root.kind, ExceptionKind::RescaleGivenUp);
    assert_eq!(newest.root.text, format!("the job keeps its parallelism: {reason}"));
    assert_eq!(f.want(1), ["timer Rescale", "reserve 2", "timer Checkpoint"], "another wish may come");
}

const WITHDRAWN: &str = "record given up: a later request has replaced the rescale";

#[test]
fn a_rescale_that_waits_for_slots_makes_way_for_another() {
    let mut f = Fixture::with_checkpoint();
    f.want(9);
    f.apply(Event::SlotsMissing("needs 7 slots, 1 is free".to_owned()));
    assert!(f.withdraw(8, RescaleStep::Wanted).is_empty(), "that is another rescale");
    assert_eq!(f.withdraw(9, RescaleStep::Wanted), [WITHDRAWN, "want 0"]);
    assert_eq!((f.job.status(), f.job.waiting_for(), f.job.exceptions().len()), (JobStatus::Running, "", 0));
    assert!(f.want(9).is_empty(), "the log has it as wanted until the withdrawal is committed");
    assert_eq!(f.want(3), ["want 1", "timer Slots"]);
    assert!(f.apply(Event::TimerFired(Timer::Slots(2))).is_empty(), "the new rescale has its own timeout");
}

#[test]
fn a_rescale_that_has_stopped_the_tasks_is_withdrawn_only_if_it_lacks_slots() {
    let mut f = Fixture::with_checkpoint();
    f.want(3);
    f.apply(Event::SlotsGranted(vec![at("c", 0)]));
    f.ready("c");
    f.take_checkpoint(2);
    assert!(f.withdraw(3, RescaleStep::Wanted).is_empty());
    f.stopped();
    f.lose("c");
    f.recorded(IntentKind::Reshape, 71);
    assert!(f.withdraw(3, RescaleStep::Wanted).is_empty(), "the feature gate was not checked for this step");
    assert_eq!(f.withdraw(3, RescaleStep::Reshaped), [WITHDRAWN]);
    assert_eq!(f.want(2).first().map(String::as_str), Some("record stop"));
}

/// Slots may be lost on the way. A job that ran fails for a wish neither then.
#[test]
fn slots_that_are_lost_after_the_graph_has_changed_lead_back_to_the_one_before() {
    let mut f = Fixture::with_checkpoint();
    f.want(3);
    f.apply(Event::SlotsGranted(vec![at("c", 0)]));
    f.ready("c");
    f.take_checkpoint(2);
    f.stopped();
    f.lose("c");
    assert_eq!(f.recorded(IntentKind::Reshape, 71), ["want 1", "timer Slots", "place a b"]);
    f.recorded(IntentKind::Placement, 72);
    assert_eq!(f.apply(Event::TimerFired(Timer::Slots(3))), ["record stop, back", "want 0"]);
    assert_eq!(f.recorded(IntentKind::StopForRescale, 73), ["a@73: cancel #1", "b@73: cancel #1"]);
    f.report("a", 0, ExecutionState::Canceled);
    assert_eq!(f.report("b", 1, ExecutionState::Canceled), ["record graph #2"]);
    assert_eq!(f.recorded(IntentKind::Reshape, 74), ["place a b"]);
    f.recorded(IntentKind::Placement, 75);
    f.report("a", 0, ExecutionState::Running);
    assert_eq!(f.report("b", 1, ExecutionState::Running)[0], "record rescaled");
    assert_eq!((f.job.status(), f.job.graph().vertices[0].parallelism), (JobStatus::Running, 2));
}

#[test]
fn a_checkpoint_that_does_not_come_in_time_is_not_waited_for() {
    let mut f = Fixture::with_checkpoint();
    assert_eq!(f.want(1), ["timer Rescale", "reserve 2", "timer Checkpoint"]);
    assert!(f.apply(Event::TimerFired(Timer::Rescale(0))).is_empty(), "of another wait");
    assert_eq!(f.apply(Event::TimerFired(Timer::Rescale(1))), ["record stop"]);
}

#[test]
fn a_job_without_checkpoints_is_left_alone() {
    let mut f = Fixture::running(Apart, losses_only());
    let told = f.want(1);
    assert_eq!(
        told,
        ["record given up: the job has no checkpoint to resume from; set execution.checkpointing.interval"]
    );
    assert_eq!(f.job.status(), JobStatus::Running);
}

/// A job that waits for slots it will not get can be made smaller: nothing is lost that never ran.
#[test]
fn a_job_that_waits_for_its_first_slots_is_made_smaller_at_once() {
    let mut f = Fixture::new(Apart, losses_only());
    assert_eq!(f.apply(Event::Start), ["want 2", "timer Slots"]);
    assert_eq!(f.want(1), ["record stop", "want 0"]);
    assert_eq!(f.recorded(IntentKind::StopForRescale, 61), ["record graph #1"]);
    assert_eq!(f.recorded(IntentKind::Reshape, 62), ["want 1", "timer Slots"]);
    assert_eq!(f.apply(Event::SlotsGranted(vec![at("a", 0)])), ["place a"]);
    assert_eq!(f.recorded(IntentKind::Placement, 63), ["record CREATED", "a@63: start"]);
}

/// However its tasks end, the job goes on from the checkpoint: that is no failure.
#[test]
fn what_fails_while_it_is_stopped_fails_nothing() {
    let mut f = Fixture::with_checkpoint();
    f.want(1);
    f.take_checkpoint(2);
    f.recorded(IntentKind::StopForRescale, 70);
    assert!(f.report("a", 0, ExecutionState::Failed).is_empty());
    assert_eq!(f.lose_executor("b"), ["record graph #1"]);
    assert!(f.job.exceptions().is_empty());
}

/// Leaders that die at each step leave the next one a step of the same path.
#[test]
fn a_new_leader_goes_on_with_a_rescale() {
    let recovered = |step: RescaleStep, placed: bool, status: JobStatus| {
        let mut graph = Apart.graph();
        let mut wish = wish(&graph, 1);
        wish.step = step;
        if step == RescaleStep::Reshaped {
            graph.set_parallelism(&wish.wanted);
        }
        let tasks = if step == RescaleStep::Reshaped { 1 } else { 2 };
        let attempt = if step == RescaleStep::Reshaped { 4 } else { 3 };
        let executions = [("a", 0), ("b", 1)].into_iter().take(if placed { tasks } else { 0 });
        let executions = executions.map(|(name, task)| crate::execution_graph::Recovered {
            attempt: Apart.attempt(task, attempt),
            assignment: at(name, 0),
            finished: false,
        });
        let checkpoints =
            CheckpointRecord { counter: 2, completed: Some(stored(CheckpointId(2))), ..CheckpointRecord::default() };
        let record =
            Record { restarts: 3, checkpoints, rescale: Some((wish, attempt)), ..record(status, executions.collect()) };
        let job = Job::recover(graph, PATIENCE, losses_only(), every_second(), record);
        Fixture { job, shape: Apart, now_ms: 9 }
    };
    let running = ExecutionState::Running;

    let mut f = recovered(RescaleStep::Wanted, true, JobStatus::Running);
    assert_eq!(f.apply(Event::Start), ["timer Reconciliation"]);
    f.here("a", Some(&[(0, running)]));
    assert_eq!(
        f.here("b", Some(&[(1, running)])),
        ["b@50: notify 2/-", "timer Rescale", "reserve 3", "timer Checkpoint"]
    );

    let mut f = recovered(RescaleStep::Stopping, true, JobStatus::Restarting);
    assert_eq!(f.apply(Event::Start), ["timer Reconciliation"]);
    assert_eq!(f.job.status(), JobStatus::Restarting);
    assert_eq!(f.here("a", Some(&[(0, running)]))[0], "a@50: cancel #3");
    assert!(f.here("b", None).is_empty());
    assert_eq!(f.report("a", 0, ExecutionState::Canceled), ["record graph #4"]);
    assert_eq!(f.recorded(IntentKind::Reshape, 51), ["release 0 on b", "place a"]);

    let mut f = recovered(RescaleStep::Reshaped, false, JobStatus::Restarting);
    assert_eq!(f.apply(Event::Start), ["want 1", "timer Slots"]);
    assert_eq!(f.here_with("a", Some(&[])), ["a@50: stop"], "its slots are another's by now");
    f.apply(Event::SlotsGranted(vec![at("c", 0)]));
    assert_eq!(f.recorded(IntentKind::Placement, 51), ["c@51: start"]);
    assert_eq!(f.ready("c"), ["c@51: deploy #4 from 2"]);

    let mut f = recovered(RescaleStep::Reshaped, true, JobStatus::Restarting);
    f.apply(Event::Start);
    assert_eq!(
        f.here("a", Some(&[(0, running)])),
        ["a@50: notify 2/-", "record rescaled", "reserve 3", "timer Checkpoint"]
    );
    assert_eq!((f.job.status(), f.job.restarts()), (JobStatus::Running, 3));

    let mut f = recovered(RescaleStep::Reshaped, true, JobStatus::Restarting);
    f.apply(Event::Start);
    assert_eq!(f.here("a", None), ["place a"], "it was placed and perhaps told: nobody's failure");
    assert!(f.job.exceptions().is_empty());
}

#[test]
fn a_wish_that_is_known_or_over_changes_nothing() {
    let mut f = Fixture::with(Apart, losses_only(), Settings::default());
    f.apply(Event::Start);
    let mut over = wish(f.job.graph(), 1);
    over.step = RescaleStep::Done;
    assert!(f.apply(Event::RescaleRequested { index: 60, wish: over }).is_empty());
    f.want(1);
    assert!(f.want(1).is_empty());
    assert_eq!(f.job.wanted_parallelism().map(|wanted| wanted[0].1), Some(1));
}
