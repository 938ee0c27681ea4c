//! What the core decides, as TaskManagers are told it.

use std::collections::BTreeMap;
use std::sync::Arc;

use perennial_base::unix_ms;
use perennial_coordination::checkpoint::{StateAssigner, StoredCheckpoint};
use perennial_coordination::execution_graph::Placement;
use perennial_coordination::job::Command;
use perennial_meta::{JobArtifact, MetaStore};
use perennial_rpc::taskmanager::{
    Action, Deploy, ExecutorAddress, NotifyCheckpoint, StartExecutor, TaskDeployment, TaskPlacement, TriggerCheckpoint,
    VertexShape,
};
use perennial_types::config::{CheckpointingMode, for_executable};
use perennial_types::{JobGraph, Location, PlanRequest, SnapshotKind};

use super::About;
use crate::upgrade::run_version_max;

/// A decision with what it needs besides; or why nobody can be told. `checkpoints` is the directory of those of all jobs.
pub(super) fn action(
    about: &About,
    meta: &MetaStore,
    checkpoints: &Location,
    graph: &JobGraph,
    assigner: &mut StateAssigner,
    command: Command,
) -> Result<Action, String> {
    Ok(match command {
        Command::StartExecutor => start_executor(&about.artifact, &about.plan, graph, &about.config),
        Command::Deploy { tasks, placement, executors, restore } => Action::Deploy(Deploy {
            tasks: tasks
                .into_iter()
                .map(|placement| deployment(about, graph, assigner, restore.as_ref(), placement))
                .collect::<Result<_, _>>()?,
            placement: placement.iter().map(|&(attempt, executor)| TaskPlacement { attempt, executor }).collect(),
            executors: executors
                .iter()
                .cloned()
                .map(|(taskmanager, data_address)| ExecutorAddress { taskmanager, data_address })
                .collect(),
            vertices: graph.vertices.iter().map(VertexShape::from).collect(),
            run_version_max: run_version_max(meta).min(graph.run_version_max.unwrap_or(1)),
        }),
        Command::Cancel { attempts } => Action::Cancel { attempts },
        Command::TriggerCheckpoint { checkpoint, kind, location } => Action::TriggerCheckpoint(TriggerCheckpoint {
            checkpoint,
            kind,
            exactly_once: is_aligned(kind, about.checkpointing.mode),
            directory: about.location(checkpoints, checkpoint, location).into(),
            at_ms: unix_ms(),
            // The other kinds become savepoints, which would pin the garbage in their packs indefinitely.
            pack_files: kind == SnapshotKind::Checkpoint,
        }),
        Command::NotifyCheckpoint { completed, aborted } => {
            Action::NotifyCheckpoint(NotifyCheckpoint { completed, aborted })
        }
        Command::StopExecutor => Action::StopExecutor,
    })
}

/// The command that starts an executor. `config` has the job's effective options.
pub(crate) fn start_executor(
    artifact: &JobArtifact,
    plan: &PlanRequest,
    graph: &JobGraph,
    config: &BTreeMap<String, String>,
) -> Action {
    Action::StartExecutor(StartExecutor {
        artifact: artifact.digest,
        artifact_size: artifact.size,
        artifact_name: artifact.name.clone(),
        parts: artifact.parts,
        request: PlanRequest { config: for_executable(&plan.config), ..plan.clone() },
        structural_hash: graph.structural_hash,
        config: for_executable(config),
    })
}

fn deployment(
    about: &About,
    graph: &JobGraph,
    assigner: &mut StateAssigner,
    restore: Option<&Arc<StoredCheckpoint>>,
    Placement { attempt, assignment }: Placement,
) -> Result<TaskDeployment, String> {
    let is_restored = |id| restore.is_some_and(|stored| stored.checkpoint() == id);
    let restore = restore.map(|stored| assigner.assign(stored, graph, attempt)).transpose();
    let mut restore = restore.map_err(|error| error.to_string())?;
    if let (Some(restore), Some((_, origin))) = (&mut restore, about.origin.as_ref().filter(|(id, _)| is_restored(*id)))
    {
        restore.origin = Some(origin.clone());
    }
    Ok(TaskDeployment { attempt, slot: assignment.slot, allocation: assignment.allocation, restore })
}

/// Whether tasks wait for the barriers of a snapshot. What a savepoint holds shall not depend on how the job takes its checkpoints.
pub(super) fn is_aligned(kind: SnapshotKind, mode: CheckpointingMode) -> bool {
    kind != SnapshotKind::Checkpoint || mode == CheckpointingMode::ExactlyOnce
}
