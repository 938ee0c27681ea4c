//! The job and its exactly-once sink, as all TaskManagers of all clusters see them.
//!
//! The job's state is one number that grows with each snapshot. A job that starts from a smaller number than the last committed one
//! has lost state, and would write records twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use perennial_rpc::taskmanager::{Action, Command, Deploy};
use perennial_types::deployment::UpgradeMode;
use perennial_types::{
    CheckpointId, ExecutionAttemptId, ExecutionState, JobId, OperatorId, OperatorSnapshot, SnapshotKind, TaskSnapshot,
};

use super::Checked;
use super::version::{NAME, Program};
use crate::fake_taskmanager::Tasks;

/// A job in one cluster. A restored cluster has the job ids of its original.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Writer {
    pub(super) cluster: u32,
    pub(super) job: JobId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    pub(super) writer: Writer,
    pub(super) taskmanager: &'static str,
    attempt: ExecutionAttemptId,
}

/// The last state that was committed to an output.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Commit {
    pub(super) state: u64,
    pub(super) by: Option<Writer>,
    pub(super) is_stop: bool,
}

#[derive(Default)]
pub(super) struct Model {
    programs: BTreeMap<Writer, Program>,
    snapshots: BTreeMap<(Writer, CheckpointId), (u64, SnapshotKind)>,
    /// The stops that are stored as checkpoints.
    final_checkpoints: BTreeSet<(Writer, CheckpointId)>,
    /// By [`Program::output`].
    pub(super) commits: BTreeMap<u32, Commit>,
    pub(super) running: BTreeSet<Task>,
    /// Each parallelism at which a job has run.
    pub(super) has_run: BTreeSet<(JobId, u32)>,
    pub(super) has_outage: bool,
    violation: Option<String>,
}

impl Model {
    /// The last state that this job has committed, unless another has committed since.
    pub(super) fn committed_by(&self, writer: Writer) -> Option<u64> {
        self.commits.values().find(|commit| commit.by == Some(writer)).map(|commit| commit.state)
    }

    fn deploy(&mut self, writer: Writer, taskmanager: &'static str, deploy: &Deploy) -> Checked<ExecutionState> {
        let program = *self.programs.get(&writer).ok_or("tasks are deployed without an executor")?;
        if let Some(other) = self.running.iter().find(|task| task.writer != writer) {
            return Err(format!("two writers: {writer:?} starts beside {:?}", other.writer));
        }
        let commit = self.commits.get(&program.output).copied().unwrap_or_default();
        for task in &deploy.tasks {
            let stored = task.restore.as_ref().and_then(|restore| restore.operators.first()?.union_list.first());
            let restored = stored.map(|bytes| u64::from_le_bytes(bytes.as_slice().try_into().unwrap()));
            let is_asked_for = match restored {
                None => program.mode == UpgradeMode::Stateless,
                Some(_) => program.is_from_savepoint,
            };
            if restored.unwrap_or(0) < commit.state && (!is_asked_for || commit.by == Some(writer)) {
                return Err(format!(
                    "state is lost: {writer:?} with {program:?} restores {restored:?} after {commit:?}"
                ));
            }
        }
        if program.is_broken || self.has_outage {
            return Ok(ExecutionState::Failed);
        }
        // The job was stopped, and its tasks only commit.
        if deploy.tasks.iter().all(|task| task.restore.as_ref().is_some_and(|restore| restore.finished)) {
            return Ok(ExecutionState::Finished);
        }
        self.running.extend(deploy.tasks.iter().map(|task| Task { writer, taskmanager, attempt: task.attempt }));
        self.has_run.insert((writer.job, self.running.len() as u32));
        Ok(ExecutionState::Running)
    }

    /// Returns whether the snapshot stops the job.
    fn commit(&mut self, writer: Writer, checkpoint: CheckpointId) -> bool {
        let Some(&(state, kind)) = self.snapshots.get(&(writer, checkpoint)) else { return false };
        let commit = self.commits.entry(self.programs.get(&writer).unwrap().output).or_default();
        if state > commit.state {
            *commit = Commit {
                state,
                by: Some(writer),
                is_stop: kind.ends_job() && !self.final_checkpoints.contains(&(writer, checkpoint)),
            };
        }
        kind.ends_job()
    }
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Output(Arc<Mutex<Model>>);

impl Output {
    pub(super) fn model(&self) -> MutexGuard<'_, Model> {
        self.0.lock().unwrap()
    }

    pub(super) fn check(&self) -> Checked {
        self.model().violation.clone().map_or(Ok(()), Err)
    }
}

/// The tasks on one TaskManager.
pub(super) struct TasksOn {
    pub(super) output: Output,
    pub(super) cluster: u32,
    pub(super) taskmanager: &'static str,
}

impl TasksOn {
    /// Removes the tasks here that have `ended`.
    pub(super) fn remove(&self, model: &mut Model, ended: impl Fn(&Task) -> bool) {
        let is_here = |task: &Task| (task.writer.cluster, task.taskmanager) == (self.cluster, self.taskmanager);
        model.running.retain(|task| !(is_here(task) && ended(task)));
    }
}

impl Tasks for TasksOn {
    fn obey(&self, command: &Command) -> Option<ExecutionState> {
        let (model, writer) = (&mut *self.output.model(), Writer { cluster: self.cluster, job: command.job });
        match &command.action {
            Action::StartExecutor(start) => _ = model.programs.insert(writer, Program::of(&start.request)),
            Action::Deploy(deploy) => {
                let deployed = model.deploy(writer, self.taskmanager, deploy);
                return deployed.map_err(|violation| _ = model.violation.get_or_insert(violation)).ok();
            }
            Action::Cancel { attempts } => {
                self.remove(model, |task| task.writer == writer && attempts.contains(&task.attempt));
            }
            Action::StopExecutor => self.remove(model, |task| task.writer == writer),
            Action::TriggerCheckpoint(trigger) => {
                let state = model.snapshots.len() as u64 + 1;
                // A task ignores a trigger below its newest. A stop may overtake a checkpoint that waits for its directory.
                let key = (writer, trigger.checkpoint);
                if model.snapshots.range(key..).next().is_none_or(|((next, _), _)| *next != writer) {
                    model.snapshots.insert(key, (state, trigger.kind));
                    model.final_checkpoints.extend(trigger.directory.contains("/chk-").then_some(key));
                }
            }
            Action::NotifyCheckpoint(notify) => {
                if notify.completed.is_some_and(|completed| model.commit(writer, completed)) {
                    self.remove(model, |task| task.writer == writer);
                    return Some(ExecutionState::Finished);
                }
            }
        }
        None
    }

    fn snapshot(&self, job: JobId, checkpoint: CheckpointId, _: ExecutionAttemptId) -> Option<TaskSnapshot> {
        let (state, _) = *self.output.model().snapshots.get(&(Writer { cluster: self.cluster, job }, checkpoint))?;
        let operator = OperatorSnapshot {
            operator: OperatorId::of_uid(NAME),
            keyed: Vec::new(),
            list: Vec::new(),
            union_list: vec![state.to_le_bytes().to_vec()],
            broadcast: None,
        };
        Some(TaskSnapshot { operators: vec![operator], ..TaskSnapshot::default() })
    }
}
