//! Which checkpoints reset the limit of restarts without progress.

use perennial_types::layout::{SPLITS, StateLayout, TRANSACTIONS};
use perennial_types::{CheckpointId, OperatorInfo, OperatorSnapshot, TaskSnapshot, VertexSnapshot};

use super::fixture::Shape::Apart;
use super::fixture::*;
use crate::job::*;

/// Two source subtasks at these positions. The state of their sinks differs in each checkpoint.
fn vertex(checkpoint: u8, positions: [u8; 2]) -> VertexSnapshot {
    let [source, sink] = [SPLITS, TRANSACTIONS]
        .map(|name| OperatorInfo { states: vec![StateLayout::opaque(name)], ..OperatorInfo::new(name, name) });
    let state = |of: &OperatorInfo, value| OperatorSnapshot {
        operator: of.id,
        keyed: Vec::new(),
        list: vec![vec![value]],
        union_list: Vec::new(),
        broadcast: None,
    };
    let subtask = |position| TaskSnapshot {
        operators: vec![state(&source, position), state(&sink, checkpoint)],
        ..TaskSnapshot::default()
    };
    VertexSnapshot {
        vertex: Apart.attempt(0, 0).vertex,
        name: String::new(),
        max_parallelism: 128,
        subtasks: positions.map(subtask).to_vec(),
        operators: vec![source, sink],
    }
}

/// How many of ten failures of subtask 0 a job with a limit of two survives. Each attempt takes a checkpoint after `running_ms`, in
/// which the subtasks have advanced by `steps`.
fn survived_failures(running_ms: u64, steps: [u8; 2]) -> u8 {
    let mut f = Fixture::with(Apart, always().with_attempts_without_progress(Some(2)), every_second());
    f.deploy();
    f.report("b", 1, ExecutionState::Running);
    for number in 1..=10_u8 {
        let checkpoint = CheckpointId(number.into());
        f.report("a", 0, ExecutionState::Running);
        f.recorded(IntentKind::ReserveCheckpoint(checkpoint), 30);
        for (name, task) in [("a", 0), ("b", 1)] {
            let (attempt, result) = (f.current(task), Ok(TaskSnapshot::default()));
            f.apply(Event::Snapshot { taskmanager: tm(name), attempt, checkpoint, result });
        }
        let mut written = (*stored(checkpoint)).clone();
        written.started_ms = f.now_ms + running_ms;
        written.metadata.vertices = vec![vertex(number, steps.map(|step| step * number))];
        f.now_ms += running_ms;
        f.apply(Event::MetadataWritten { checkpoint, result: Ok(Arc::new(written)) });
        f.recorded(IntentKind::CompleteCheckpoint(checkpoint), 31);
        assert_eq!(f.job.checkpoints().completed().map(|it| it.id), Some(checkpoint));
        f.report("a", 0, ExecutionState::Failed);
        if f.job.status() == JobStatus::Failing {
            return number - 1;
        }
        f.now_ms += 60_000;
        f.job.coordinate(checkpoint::Event::Hurry, &mut Vec::new());
        f.apply(Event::TimerFired(Timer::Restart(number.into())));
        f.recorded(IntentKind::Placement, 32);
    }
    10
}

#[test]
fn a_job_that_advances_between_frequent_failures_keeps_restarting() {
    assert_eq!(survived_failures(2_000, [1, 0]), 10);
    assert_eq!(survived_failures(600_000, [0, 1]), 10, "the failed region is idle");
}

#[test]
fn a_job_that_fails_at_the_same_record_ends_although_checkpoints_complete() {
    assert_eq!(survived_failures(600_000, [0, 0]), 2);
    assert_eq!(survived_failures(2_000, [0, 1]), 2, "only the other region advances");
    assert_eq!(survived_failures(20, [1, 1]), 2, "each attempt checkpoints only its first records");
}
