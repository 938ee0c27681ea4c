//! What the core of a JobMaster and an executor say to each other, each in the words of the other.

use perennial_coordination::checkpoint::StateAssigner;
use perennial_coordination::execution_graph::Placement;
use perennial_coordination::job::{Command, Event, ExecutionUpdate};
use perennial_rpc::executor::{ExecutorAction, FromExecutor};
use perennial_rpc::taskmanager::{
    CheckpointReport, Deploy, ExecutorAddress, NotifyCheckpoint, TaskDeployment, TaskPlacement, TriggerCheckpoint,
    VertexShape,
};
use perennial_state::Run;
use perennial_types::config::CheckpointingMode;
use perennial_types::frozen_text::FailureCause;
use perennial_types::{JobGraph, SnapshotKind, TaskManagerId, TaskRestore};

use super::checkpoints::Checkpoints;

/// A decision with what it needs besides, or why it cannot be carried out. None when an executor has nothing to do about it.
pub(super) fn action(
    command: Command,
    graph: &JobGraph,
    checkpoints: &mut Checkpoints,
    at_ms: u64,
) -> Result<Option<ExecutorAction>, String> {
    Ok(Some(match command {
        Command::StartExecutor => return Ok(None),
        Command::StopExecutor => ExecutorAction::Stop,
        Command::Cancel { attempts } => ExecutorAction::Cancel { attempts },
        Command::Deploy { tasks, placement, executors, restore } => {
            let mut assigner = StateAssigner::default();
            let deployment = |Placement { attempt, assignment }: Placement| {
                let assigned = |stored| {
                    let share = assigner.assign(stored, graph, attempt).map_err(|error| error.to_string())?;
                    Ok::<_, String>(TaskRestore { origin: checkpoints.origin(stored), ..share })
                };
                let restore = restore.as_ref().map(assigned).transpose()?;
                Ok(TaskDeployment { attempt, slot: assignment.slot, allocation: assignment.allocation, restore })
            };
            let placement = placement.iter().map(|&(attempt, executor)| TaskPlacement { attempt, executor });
            let executors = executors.iter().cloned();
            ExecutorAction::Deploy(Deploy {
                tasks: tasks.into_iter().map(deployment).collect::<Result<_, String>>()?,
                placement: placement.collect(),
                executors: executors
                    .map(|(taskmanager, data_address)| ExecutorAddress { taskmanager, data_address })
                    .collect(),
                vertices: graph.vertices.iter().map(VertexShape::from).collect(),
                run_version_max: Run::VERSION,
            })
        }
        Command::TriggerCheckpoint { checkpoint, kind, location } => {
            ExecutorAction::TriggerCheckpoint(TriggerCheckpoint {
                checkpoint,
                kind,
                exactly_once: kind != SnapshotKind::Checkpoint || checkpoints.mode == CheckpointingMode::ExactlyOnce,
                directory: checkpoints.location(checkpoint, location)?.into(),
                at_ms,
                pack_files: false,
            })
        }
        Command::NotifyCheckpoint { completed, aborted } => {
            ExecutorAction::NotifyCheckpoint(NotifyCheckpoint { completed, aborted })
        }
    }))
}

/// What an executor says, as a JobMaster hears it.
pub(super) fn event(taskmanager: TaskManagerId, said: FromExecutor) -> Option<Event> {
    Some(match said {
        FromExecutor::Execution(report) => {
            let update = ExecutionUpdate {
                attempt: report.attempt,
                state: report.state,
                cause: report.failure.as_deref().and_then(FailureCause::decode),
                failure: report.failure,
                peer_lost: report.peer_lost,
                unreachable: report.unreachable,
                unrecoverable: report.unrecoverable,
                metrics: report.progress.map(|progress| progress.metrics),
                start_ms: report.start_ms,
                input_ended: report.ended,
            };
            Event::Execution { taskmanager, update }
        }
        FromExecutor::Checkpoint(CheckpointReport { attempt, checkpoint, result, .. }) => {
            Event::Snapshot { taskmanager, attempt, checkpoint, result }
        }
        // Said to a TaskManager that has just come, or that looks whether the process lives.
        FromExecutor::Hello(_)
        | FromExecutor::Answer { .. }
        | FromExecutor::Progress(_)
        | FromExecutor::GroupWatermark(_)
        | FromExecutor::Lease(_) => return None,
    })
}
