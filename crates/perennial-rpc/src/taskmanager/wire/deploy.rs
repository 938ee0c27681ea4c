//! Deployments to and from the wire. Union and broadcast state is sent once for all tasks that share it, and an execution takes a byte or
//! two.

use std::collections::HashMap;
use std::sync::Arc;

use perennial_types::{ExecutionAttemptId, OperatorRestore};

use super::{all, each, required};
use crate::taskmanager::{Deploy, TaskDeployment, TaskPlacement};
use crate::wire::{WireError, pb};

impl From<Deploy> for pb::Deploy {
    fn from(Deploy { tasks, placement, executors, vertices, run_version_max }: Deploy) -> Self {
        let (tasks, placement_runs) = (encode_tasks(tasks), encode_runs(&placement));
        Self { tasks, placement_runs, executors: all(executors), vertices: all(vertices), run_version_max }
    }
}

impl TryFrom<pb::Deploy> for Deploy {
    type Error = WireError;

    fn try_from(deploy: pb::Deploy) -> Result<Self, WireError> {
        let mut placement: Vec<TaskPlacement> = Vec::new();
        for run in deploy.placement_runs {
            let first: ExecutionAttemptId = required(run.first, "deploy.placement_runs.first")?.try_into()?;
            let attempts = (first.subtask..=u32::MAX).map(|subtask| ExecutionAttemptId { subtask, ..first });
            placement
                .extend(attempts.zip(run.executors).map(|(attempt, executor)| TaskPlacement { attempt, executor }));
        }
        let executors = deploy.executors.len();
        if let Some(place) = placement.iter().find(|place| place.executor as usize >= executors) {
            return Err(WireError::invalid(
                "deploy.placement.executor",
                format_args!("the index {} is out of range (job processes: {executors})", place.executor),
            ));
        }
        Ok(Self {
            tasks: decode_tasks(deploy.tasks)?,
            placement,
            executors: all(deploy.executors),
            vertices: each(deploy.vertices)?,
            run_version_max: deploy.run_version_max,
        })
    }
}

fn encode_runs(placement: &[TaskPlacement]) -> Vec<pb::PlacementRun> {
    let successor = |of: ExecutionAttemptId| Some(ExecutionAttemptId { subtask: of.subtask.checked_add(1)?, ..of });
    let runs = placement.chunk_by(|one, next| successor(one.attempt) == Some(next.attempt));
    runs.map(|run| pb::PlacementRun {
        first: run.first().map(|place| place.attempt.into()),
        executors: run.iter().map(|place| place.executor).collect(),
    })
    .collect()
}

fn operators(tasks: &mut [TaskDeployment]) -> impl Iterator<Item = &mut OperatorRestore> {
    tasks.iter_mut().flat_map(|task| &mut task.restore).flat_map(|restore| &mut restore.operators)
}

fn wire_operators(tasks: &mut [pb::TaskDeployment]) -> impl Iterator<Item = &mut pb::OperatorRestore> {
    tasks.iter_mut().flat_map(|task| &mut task.restore).flat_map(|restore| &mut restore.operators)
}

/// Leaves out the state that an operator shares with its previous subtask.
fn encode_tasks(mut tasks: Vec<TaskDeployment>) -> Vec<pb::TaskDeployment> {
    let mut union_lists = HashMap::new();
    let mut broadcasts = HashMap::new();
    let mut repeats = Vec::new();
    for state in operators(&mut tasks) {
        let previous = union_lists.insert(state.operator, Arc::clone(&state.union_list));
        let repeats_union_list = previous.is_some_and(|previous| Arc::ptr_eq(&previous, &state.union_list));
        if repeats_union_list {
            state.union_list = Arc::default();
        }
        let previous = broadcasts.insert(state.operator, state.broadcast.clone()).flatten();
        let repeated = state.broadcast.take_if(|own| previous.is_some_and(|previous| Arc::ptr_eq(&previous, own)));
        repeats.push((repeats_union_list, repeated.is_some()));
    }
    let mut tasks: Vec<pb::TaskDeployment> = all(tasks);
    for (state, repeats) in wire_operators(&mut tasks).zip(repeats) {
        (state.repeats_union_list, state.repeats_broadcast) = repeats;
    }
    tasks
}

fn decode_tasks(mut tasks: Vec<pb::TaskDeployment>) -> Result<Vec<TaskDeployment>, WireError> {
    let repeats: Vec<_> =
        wire_operators(&mut tasks).map(|state| (state.repeats_union_list, state.repeats_broadcast)).collect();
    let mut tasks: Vec<TaskDeployment> = each(tasks)?;
    let mut latest = HashMap::new();
    for (state, (repeats_union_list, repeats_broadcast)) in operators(&mut tasks).zip(repeats) {
        let previous: Option<&OperatorRestore> = latest.get(&state.operator).copied();
        if repeats_union_list {
            state.union_list = Arc::clone(&required(previous, "restore.union_list")?.union_list);
        }
        if repeats_broadcast {
            state.broadcast.clone_from(&required(previous, "restore.broadcast")?.broadcast);
        }
        latest.insert(state.operator, &*state);
    }
    Ok(tasks)
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use perennial_types::{AllocationId, CheckpointId, OperatorId, SlotIndex, TaskManagerId, TaskRestore, VertexId};
    use proptest::prelude::*;
    use prost::Message;

    use super::*;
    use crate::taskmanager::{ExecutorAddress, arbitrary};

    const STATE_BYTES: usize = 10_000;

    /// Eight of 1,000 subtasks with two operators. The broadcast state of the last one differs, and one subtask was restarted.
    fn wide() -> Deploy {
        let attempt = |subtask| ExecutionAttemptId {
            vertex: VertexId::from_bytes([1; 16]),
            subtask,
            attempt: u32::from(subtask == 500),
        };
        let operators = [1, 2].map(|number| OperatorRestore {
            operator: OperatorId::from_bytes([number; 16]),
            taken: None,
            keyed: Vec::new(),
            list: Vec::new(),
            union_list: vec![vec![number; STATE_BYTES]].into(),
            broadcast: Some(vec![number; STATE_BYTES].into()),
        });
        let restore = TaskRestore {
            checkpoint: CheckpointId(1),
            job_went_on: false,
            origin: None,
            operators: operators.into(),
            finished: false,
        };
        let task = |subtask| TaskDeployment {
            attempt: attempt(subtask),
            slot: SlotIndex(subtask),
            allocation: AllocationId::from_bytes([3; 16]),
            restore: Some(restore.clone()),
        };
        let mut tasks: Vec<_> = (0..8).map(task).collect();
        tasks[7].restore.as_mut().unwrap().operators[0].broadcast = Some(vec![7].into());
        Deploy {
            tasks,
            placement: (0..1000)
                .map(|subtask| TaskPlacement { attempt: attempt(subtask), executor: subtask % 2 })
                .collect(),
            executors: vec![
                ExecutorAddress { taskmanager: TaskManagerId("tm".to_owned()), data_address: String::new() };
                2
            ],
            vertices: Vec::new(),
            run_version_max: 0,
        }
    }

    #[test]
    fn shared_state_is_sent_once_on_each_hop() {
        let sent = pb::Deploy::from(wide());
        assert!(sent.encoded_len() < 4 * STATE_BYTES + 2500, "{}", sent.encoded_len());
        let received = Deploy::try_from(sent.clone()).unwrap();
        assert_eq!(received, wide());
        assert_eq!(pb::Deploy::from(received), sent);
    }

    #[test]
    fn a_reference_to_missing_state_is_refused() {
        let mut sent = pb::Deploy::from(wide());
        sent.tasks.remove(0);
        assert_eq!(Deploy::try_from(sent), Err(WireError::missing("restore.union_list")));
    }

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn every_deployment_round_trips(mut deploy in arbitrary::deploy()) {
            deploy.tasks.extend_from_within(..);
            prop_assert_eq!(Deploy::try_from(pb::Deploy::from(deploy.clone())), Ok(deploy));
        }
    }
}
