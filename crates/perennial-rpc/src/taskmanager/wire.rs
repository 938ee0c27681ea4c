//! The TaskManager conversation's messages to and from the wire.

mod checkpoint;
mod deploy;

use std::time::Duration;

use perennial_types::config::secret::shown_text;
use perennial_types::{CheckpointId, JobManagerId, LeaderEpoch, MaxParallelism, SlotIndex, TaskManagerId};

use super::{
    Action, ArtifactParts, Command, CommandAnswer, CommandDone, CommandError, ExecutionReport, ExecutorAddress,
    ExecutorReport, FromTaskManager, Hardware, Leadership, LogLevel, Registration, StartExecutor, TaskDeployment,
    TaskProgress, ToTaskManager, VertexShape,
};
use crate::wire::{WireError, execution_state, id, pb};

/// Fills an Ethernet packet, so that a link on which uploads stall loses heartbeats too.
const HEARTBEAT_PADDING: &[u8] = &[0; 1500];

/// A job's failure is shown to viewers, and panics and jobs of earlier releases mask nothing themselves.
fn masked(failure: String) -> String {
    shown_text(&failure).into_owned()
}

/// A field that has to be there.
pub(crate) fn required<T>(value: Option<T>, field: &'static str) -> Result<T, WireError> {
    value.ok_or_else(|| WireError::missing(field))
}

/// Converts every element, or stops at the first that is not valid.
pub(crate) fn each<T, U: TryFrom<T, Error = WireError>>(items: Vec<T>) -> Result<Vec<U>, WireError> {
    items.into_iter().map(U::try_from).collect()
}

/// Converts every element, which cannot fail.
pub(crate) fn all<T: Into<U>, U>(items: Vec<T>) -> Vec<U> {
    items.into_iter().map(Into::into).collect()
}

/// The bytes of an id.
pub(crate) fn raw<const N: usize>(bytes: &[u8; N]) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(bytes)
}

fn text(value: String, field: &'static str) -> Result<String, WireError> {
    if value.is_empty() { Err(WireError::missing(field)) } else { Ok(value) }
}

impl From<FromTaskManager> for pb::TaskManagerMessage {
    fn from(message: FromTaskManager) -> Self {
        use pb::task_manager_message::Message;
        let message = match message {
            FromTaskManager::Register(registration) => Message::Register(registration.into()),
            FromTaskManager::Heartbeat { from, stale_commands, process, epoch } => {
                let taskmanager = from.map_or_else(String::new, |id| id.0);
                Message::Heartbeat(pb::TaskManagerHeartbeat {
                    stale_commands,
                    taskmanager,
                    process: Some(process.into()),
                    epoch: epoch.0,
                    padding: HEARTBEAT_PADDING.into(),
                })
            }
            FromTaskManager::Answer(answer) => Message::Answer(answer.into()),
            FromTaskManager::Execution(report) => Message::Execution(report.into()),
            FromTaskManager::Progress(tasks) => {
                Message::Progress(pb::ProgressReport { tasks: all(tasks), ..Default::default() })
            }
            FromTaskManager::GroupWatermark(report) => {
                Message::Progress(pb::ProgressReport { group_watermark: Some(report.into()), ..Default::default() })
            }
            FromTaskManager::Lease(request) => {
                Message::Progress(pb::ProgressReport { lease: Some(request.into()), ..Default::default() })
            }
            FromTaskManager::Pulse(pulse) => {
                Message::Progress(pb::ProgressReport { pulse: Some(pulse.into()), ..Default::default() })
            }
            FromTaskManager::ExecutorLost { job, cause, own_doing } => {
                Message::ExecutorLost(pb::ExecutorLost { job: raw(job.as_bytes()), cause, own_doing })
            }
            FromTaskManager::Checkpoint(report) => Message::Checkpoint(report.into()),
            FromTaskManager::LinksProbed(results) => {
                Message::LinksProbed(pb::LinkProbeResults { results: all(results) })
            }
            FromTaskManager::Found { id, finding } => {
                Message::Finding(pb::InquiryAnswer { id, finding: Some(finding.into()) })
            }
        };
        Self { message: Some(message) }
    }
}

impl TryFrom<pb::TaskManagerMessage> for FromTaskManager {
    type Error = WireError;

    fn try_from(message: pb::TaskManagerMessage) -> Result<Self, WireError> {
        use pb::task_manager_message::Message;
        Ok(match required(message.message, "message")? {
            Message::Register(registration) => Self::Register(registration.try_into()?),
            Message::Heartbeat(pb::TaskManagerHeartbeat { stale_commands, taskmanager, process, epoch, .. }) => {
                let from = (!taskmanager.is_empty()).then_some(TaskManagerId(taskmanager));
                let process = process.map(Into::into).unwrap_or_default();
                Self::Heartbeat { from, stale_commands, process, epoch: LeaderEpoch(epoch) }
            }
            Message::Answer(answer) => Self::Answer(answer.try_into()?),
            Message::Execution(report) => Self::Execution(report.try_into()?),
            Message::Progress(pb::ProgressReport { group_watermark: Some(report), .. }) => {
                Self::GroupWatermark(report.try_into()?)
            }
            Message::Progress(pb::ProgressReport { pulse: Some(pulse), .. }) => Self::Pulse(pulse.try_into()?),
            Message::Progress(pb::ProgressReport { lease: Some(request), .. }) => Self::Lease(request.try_into()?),
            Message::Progress(progress) => Self::Progress(each(progress.tasks)?),
            Message::ExecutorLost(lost) => Self::ExecutorLost {
                job: id(&lost.job, "executor_lost.job")?,
                cause: masked(lost.cause),
                own_doing: lost.own_doing,
            },
            Message::Checkpoint(report) => Self::Checkpoint(report.try_into()?),
            Message::LinksProbed(probed) => Self::LinksProbed(all(probed.results)),
            Message::Finding(pb::InquiryAnswer { id, finding }) => {
                Self::Found { id, finding: required(finding, "finding")?.try_into()? }
            }
        })
    }
}

impl From<Registration> for pb::Registration {
    fn from(registration: Registration) -> Self {
        Self {
            cluster: registration.cluster.map(|cluster| raw(cluster.as_bytes())),
            id: registration.id.0,
            incarnation: raw(registration.incarnation.as_bytes()),
            host: registration.host,
            slots: registration.slots,
            target: registration.target,
            pid: registration.pid,
            executors: all(registration.executors),
            hardware: Some(registration.hardware.into()),
            version: registration.version,
            probe_port: registration.probe_port.map(Into::into),
            drained: registration.drained,
            unfit: registration.unfit,
            carries_checkpoints: true,
            reads_compact_deploy: true,
        }
    }
}

impl TryFrom<pb::Registration> for Registration {
    type Error = WireError;

    fn try_from(registration: pb::Registration) -> Result<Self, WireError> {
        if registration.slots == 0 {
            return Err(WireError::invalid("register.slots", "a TaskManager must have at least one slot"));
        }
        Ok(Self {
            cluster: registration.cluster.map(|cluster| id(&cluster, "register.cluster")).transpose()?,
            id: TaskManagerId(text(registration.id, "register.id")?),
            incarnation: id(&registration.incarnation, "register.incarnation")?,
            host: text(registration.host, "register.host")?,
            slots: registration.slots,
            target: registration.target,
            pid: registration.pid,
            executors: each(registration.executors)?,
            hardware: registration.hardware.map(Into::into).unwrap_or_default(),
            version: registration.version,
            probe_port: registration.probe_port.map(TryInto::try_into).transpose()?,
            drained: registration.drained,
            unfit: registration.unfit,
        })
    }
}

impl From<Hardware> for pb::Hardware {
    fn from(hardware: Hardware) -> Self {
        let Hardware { cpu_cores, memory_bytes, free_memory_bytes, managed_memory_bytes } = hardware;
        Self { cpu_cores, memory_bytes, free_memory_bytes, managed_memory_bytes }
    }
}

impl From<pb::Hardware> for Hardware {
    fn from(hardware: pb::Hardware) -> Self {
        let pb::Hardware { cpu_cores, memory_bytes, free_memory_bytes, managed_memory_bytes } = hardware;
        Self { cpu_cores, memory_bytes, free_memory_bytes, managed_memory_bytes }
    }
}

impl From<ExecutorReport> for pb::ExecutorReport {
    fn from(report: ExecutorReport) -> Self {
        Self {
            job: raw(report.job.as_bytes()),
            data_address: report.data_address,
            executions: all(report.executions),
            checkpoint: report.checkpoint.0,
        }
    }
}

impl TryFrom<pb::ExecutorReport> for ExecutorReport {
    type Error = WireError;

    fn try_from(report: pb::ExecutorReport) -> Result<Self, WireError> {
        Ok(Self {
            job: id(&report.job, "executor.job")?,
            data_address: text(report.data_address, "executor.data_address")?,
            executions: each(report.executions)?,
            checkpoint: CheckpointId(report.checkpoint),
        })
    }
}

impl From<ExecutionReport> for pb::ExecutionReport {
    fn from(report: ExecutionReport) -> Self {
        Self {
            job: raw(report.job.as_bytes()),
            attempt: Some(report.attempt.into()),
            state: pb::ExecutionState::from(report.state).into(),
            failure: report.failure,
            progress: report.progress.map(Into::into),
            peer_lost: report.peer_lost,
            unreachable: report.unreachable.map(|name| name.0),
            unrecoverable: report.unrecoverable,
            start_ms: report.start_ms,
            checkpoints: all(report.checkpoints),
            ended: report.ended,
        }
    }
}

impl TryFrom<pb::ExecutionReport> for ExecutionReport {
    type Error = WireError;

    fn try_from(report: pb::ExecutionReport) -> Result<Self, WireError> {
        Ok(Self {
            job: id(&report.job, "execution.job")?,
            attempt: required(report.attempt, "execution.attempt")?.try_into()?,
            state: execution_state(report.state, "execution.state")?,
            failure: report.failure.map(masked),
            progress: report.progress.map(TryInto::try_into).transpose()?,
            peer_lost: report.peer_lost,
            unreachable: report.unreachable.map(TaskManagerId),
            unrecoverable: report.unrecoverable,
            start_ms: report.start_ms,
            checkpoints: each(report.checkpoints)?,
            ended: report.ended,
        })
    }
}

impl From<TaskProgress> for pb::TaskProgress {
    fn from(TaskProgress { job, attempt, metrics }: TaskProgress) -> Self {
        Self { job: raw(job.as_bytes()), attempt: Some(attempt.into()), metrics: Some((*metrics).into()) }
    }
}

impl TryFrom<pb::TaskProgress> for TaskProgress {
    type Error = WireError;

    fn try_from(progress: pb::TaskProgress) -> Result<Self, WireError> {
        Ok(Self {
            job: id(&progress.job, "progress.job")?,
            attempt: required(progress.attempt, "progress.attempt")?.try_into()?,
            metrics: Box::new(progress.metrics.map(TryInto::try_into).transpose()?.unwrap_or_default()),
        })
    }
}

impl From<ToTaskManager> for pb::JobManagerMessage {
    fn from(message: ToTaskManager) -> Self {
        use pb::job_manager_message::Message;
        let message = match message {
            ToTaskManager::Leadership(leadership) => Message::Leadership(leadership.into()),
            ToTaskManager::Registered { cluster, grants_leases } => {
                Message::Registered(pb::Registered { cluster: raw(cluster.as_bytes()), grants_leases })
            }
            ToTaskManager::Refused { reason } => Message::Refused(pb::RegistrationRefused { reason }),
            ToTaskManager::Heartbeat => Message::Heartbeat(pb::JobManagerHeartbeat::default()),
            ToTaskManager::Prefetch { programs, runs } => Message::Heartbeat(pb::JobManagerHeartbeat {
                programs: all(programs),
                runs: all(runs),
                ..Default::default()
            }),
            ToTaskManager::PauseTransfers => {
                Message::Heartbeat(pb::JobManagerHeartbeat { pause_transfers: true, ..Default::default() })
            }
            ToTaskManager::GroupWatermark(answer) => Message::Heartbeat(pb::JobManagerHeartbeat {
                group_watermark: Some(answer.into()),
                ..Default::default()
            }),
            ToTaskManager::Lease(grant) => {
                Message::Heartbeat(pb::JobManagerHeartbeat { lease: Some(grant.into()), ..Default::default() })
            }
            ToTaskManager::Command(command) => Message::Command(command.into()),
            ToTaskManager::Drain { fence, on } => Message::Drain(pb::Drain { fence: Some(fence.into()), on }),
            ToTaskManager::LogLevel(level) => Message::LogLevel(level.into()),
            ToTaskManager::ProbeLinks(probes) => Message::ProbeLinks(pb::LinkProbes { probes: all(probes) }),
            ToTaskManager::Inquiry { id, inquiry } => {
                Message::Inquiry(pb::NumberedInquiry { id, inquiry: Some(inquiry.into()) })
            }
        };
        Self { message: Some(message) }
    }
}

impl TryFrom<pb::JobManagerMessage> for ToTaskManager {
    type Error = WireError;

    fn try_from(message: pb::JobManagerMessage) -> Result<Self, WireError> {
        use pb::job_manager_message::Message;
        Ok(match required(message.message, "message")? {
            Message::Leadership(leadership) => Self::Leadership(leadership.try_into()?),
            Message::Registered(registered) => Self::Registered {
                cluster: id(&registered.cluster, "registered.cluster")?,
                grants_leases: registered.grants_leases,
            },
            Message::Refused(refused) => Self::Refused { reason: refused.reason },
            Message::Heartbeat(pb::JobManagerHeartbeat { group_watermark: Some(answer), .. }) => {
                Self::GroupWatermark(answer.try_into()?)
            }
            Message::Heartbeat(pb::JobManagerHeartbeat { lease: Some(grant), .. }) => Self::Lease(grant.try_into()?),
            Message::Heartbeat(heartbeat) if heartbeat.pause_transfers => Self::PauseTransfers,
            Message::Heartbeat(heartbeat) if heartbeat.programs.is_empty() && heartbeat.runs.is_empty() => {
                Self::Heartbeat
            }
            Message::Heartbeat(heartbeat) => {
                Self::Prefetch { programs: each(heartbeat.programs)?, runs: each(heartbeat.runs)? }
            }
            Message::Command(command) => Self::Command(command.try_into()?),
            Message::Drain(pb::Drain { fence, on }) => {
                Self::Drain { fence: required(fence, "drain.fence")?.into(), on }
            }
            Message::LogLevel(level) => Self::LogLevel(level.into()),
            Message::ProbeLinks(links) => Self::ProbeLinks(each(links.probes)?),
            Message::Inquiry(pb::NumberedInquiry { id, inquiry }) => {
                Self::Inquiry { id, inquiry: required(inquiry, "inquiry")?.try_into()? }
            }
        })
    }
}

impl From<LogLevel> for pb::LogLevel {
    fn from(LogLevel { filter, lasts }: LogLevel) -> Self {
        Self { filter, lasts_ms: lasts.as_millis() as u64 }
    }
}

impl From<pb::LogLevel> for LogLevel {
    fn from(pb::LogLevel { filter, lasts_ms }: pb::LogLevel) -> Self {
        Self { filter, lasts: Duration::from_millis(lasts_ms) }
    }
}

impl From<Leadership> for pb::Leadership {
    fn from(leadership: Leadership) -> Self {
        Self {
            cluster: leadership.cluster.map(|cluster| raw(cluster.as_bytes())),
            from: leadership.from.0,
            epoch: leadership.epoch.0,
            leader: leadership.leader.map(|leader| leader.0),
            leader_address: leadership.leader_address,
            jobmanagers: leadership.jobmanagers,
        }
    }
}

impl TryFrom<pb::Leadership> for Leadership {
    type Error = WireError;

    fn try_from(leadership: pb::Leadership) -> Result<Self, WireError> {
        Ok(Self {
            cluster: leadership.cluster.map(|cluster| id(&cluster, "leadership.cluster")).transpose()?,
            from: JobManagerId(leadership.from),
            epoch: LeaderEpoch(leadership.epoch),
            leader: leadership.leader.map(JobManagerId),
            leader_address: leadership.leader_address,
            jobmanagers: leadership.jobmanagers,
        })
    }
}

impl From<Command> for pb::TaskManagerCommand {
    fn from(command: Command) -> Self {
        use pb::task_manager_command::Action as Wire;
        let action = match command.action {
            Action::StartExecutor(start) => Wire::StartExecutor(start.into()),
            Action::Deploy(deploy) => Wire::Deploy(deploy.into()),
            Action::Cancel { attempts } => Wire::Cancel(pb::CancelExecutions { attempts: all(attempts) }),
            Action::StopExecutor => Wire::StopExecutor(pb::StopExecutor {}),
            Action::TriggerCheckpoint(trigger) => Wire::TriggerCheckpoint(trigger.into()),
            Action::NotifyCheckpoint(notice) => Wire::NotifyCheckpoint(notice.into()),
        };
        Self {
            fence: Some(command.fence.into()),
            id: command.id,
            job: raw(command.job.as_bytes()),
            action: Some(action),
        }
    }
}

impl TryFrom<pb::TaskManagerCommand> for Command {
    type Error = WireError;

    fn try_from(command: pb::TaskManagerCommand) -> Result<Self, WireError> {
        use pb::task_manager_command::Action as Wire;
        let action = match required(command.action, "command.action")? {
            Wire::StartExecutor(start) => Action::StartExecutor(start.try_into()?),
            Wire::Deploy(deploy) => Action::Deploy(deploy.try_into()?),
            Wire::Cancel(cancel) => Action::Cancel { attempts: each(cancel.attempts)? },
            Wire::StopExecutor(pb::StopExecutor {}) => Action::StopExecutor,
            Wire::TriggerCheckpoint(trigger) => Action::TriggerCheckpoint(trigger.try_into()?),
            Wire::NotifyCheckpoint(notice) => Action::NotifyCheckpoint(notice.try_into()?),
        };
        Ok(Self {
            fence: required(command.fence, "command.fence")?.into(),
            id: command.id,
            job: id(&command.job, "command.job")?,
            action,
        })
    }
}

impl From<StartExecutor> for pb::StartExecutor {
    fn from(start: StartExecutor) -> Self {
        Self {
            artifact: raw(start.artifact.as_bytes()),
            artifact_size: start.artifact_size,
            artifact_name: start.artifact_name,
            parts: start.parts.map(|parts| pb::ArtifactParts {
                program: Some(parts.program.into()),
                attachments: Some(parts.attachments.into()),
            }),
            request: Some(start.request.into()),
            structural_hash: start.structural_hash,
            config: start.config.into_iter().collect(),
        }
    }
}

impl TryFrom<pb::StartExecutor> for StartExecutor {
    type Error = WireError;

    fn try_from(start: pb::StartExecutor) -> Result<Self, WireError> {
        Ok(Self {
            artifact: id(&start.artifact, "start_executor.artifact")?,
            artifact_size: start.artifact_size,
            artifact_name: start.artifact_name,
            parts: start.parts.map(TryInto::try_into).transpose()?,
            request: required(start.request, "start_executor.request")?.into(),
            structural_hash: start.structural_hash,
            config: start.config.into_iter().collect(),
        })
    }
}

impl TryFrom<pb::ArtifactParts> for ArtifactParts {
    type Error = WireError;

    fn try_from(parts: pb::ArtifactParts) -> Result<Self, WireError> {
        Ok(Self {
            program: required(parts.program, "start_executor.parts.program")?.try_into()?,
            attachments: required(parts.attachments, "start_executor.parts.attachments")?.try_into()?,
        })
    }
}

impl From<VertexShape> for pb::VertexShape {
    fn from(shape: VertexShape) -> Self {
        Self {
            vertex: raw(shape.vertex.as_bytes()),
            parallelism: shape.parallelism,
            max_parallelism: shape.max_parallelism.get(),
        }
    }
}

impl TryFrom<pb::VertexShape> for VertexShape {
    type Error = WireError;

    fn try_from(shape: pb::VertexShape) -> Result<Self, WireError> {
        let max_parallelism = MaxParallelism::try_from(shape.max_parallelism);
        Ok(Self {
            vertex: id(&shape.vertex, "deploy.vertices.vertex")?,
            parallelism: shape.parallelism,
            max_parallelism: max_parallelism
                .map_err(|error| WireError::invalid("deploy.vertices.max_parallelism", error))?,
        })
    }
}

impl From<TaskDeployment> for pb::TaskDeployment {
    fn from(task: TaskDeployment) -> Self {
        Self {
            attempt: Some(task.attempt.into()),
            slot: task.slot.0,
            allocation: raw(task.allocation.as_bytes()),
            restore: task.restore.map(Into::into),
        }
    }
}

impl TryFrom<pb::TaskDeployment> for TaskDeployment {
    type Error = WireError;

    fn try_from(task: pb::TaskDeployment) -> Result<Self, WireError> {
        Ok(Self {
            attempt: required(task.attempt, "deploy.tasks.attempt")?.try_into()?,
            slot: SlotIndex(task.slot),
            allocation: id(&task.allocation, "deploy.tasks.allocation")?,
            restore: task.restore.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<ExecutorAddress> for pb::ExecutorAddress {
    fn from(address: ExecutorAddress) -> Self {
        Self { taskmanager: address.taskmanager.0, data_address: address.data_address }
    }
}

impl From<pb::ExecutorAddress> for ExecutorAddress {
    fn from(address: pb::ExecutorAddress) -> Self {
        Self { taskmanager: TaskManagerId(address.taskmanager), data_address: address.data_address }
    }
}

impl From<CommandAnswer> for pb::CommandAnswer {
    fn from(answer: CommandAnswer) -> Self {
        use pb::command_answer::Result as Wire;
        let result = match answer.result {
            Ok(CommandDone::ExecutorReady { data_address }) => Wire::ExecutorReady(pb::ExecutorReady { data_address }),
            Ok(CommandDone::Done) => Wire::Done(pb::CommandDone {}),
            Err(error) => Wire::Error(error.into()),
        };
        Self { id: answer.id, result: Some(result) }
    }
}

impl TryFrom<pb::CommandAnswer> for CommandAnswer {
    type Error = WireError;

    fn try_from(answer: pb::CommandAnswer) -> Result<Self, WireError> {
        use pb::command_answer::Result as Wire;
        let result = match required(answer.result, "answer.result")? {
            Wire::ExecutorReady(ready) => {
                Ok(CommandDone::ExecutorReady { data_address: text(ready.data_address, "answer.data_address")? })
            }
            Wire::Done(pb::CommandDone {}) => Ok(CommandDone::Done),
            Wire::Error(error) => Err(error.try_into()?),
        };
        Ok(Self { id: answer.id, result })
    }
}

impl From<CommandError> for pb::CommandError {
    fn from(error: CommandError) -> Self {
        use pb::command_error::Error as Wire;
        let unfit = matches!(error, CommandError::Unfit(_));
        let artifact_too_old = matches!(error, CommandError::ArtifactTooOld);
        let error = match error {
            CommandError::Stale { seen } => Wire::Stale(seen.into()),
            CommandError::Failed(reason) | CommandError::Unfit(reason) => Wire::Failed(reason),
            CommandError::ArtifactTooOld => Wire::Failed(error.to_string()),
        };
        Self { error: Some(error), unfit, artifact_too_old }
    }
}

impl TryFrom<pb::CommandError> for CommandError {
    type Error = WireError;

    fn try_from(error: pb::CommandError) -> Result<Self, WireError> {
        use pb::command_error::Error as Wire;
        Ok(match required(error.error, "answer.error")? {
            Wire::Stale(seen) => Self::Stale { seen: seen.into() },
            Wire::Failed(_) if error.artifact_too_old => Self::ArtifactTooOld,
            Wire::Failed(reason) if error.unfit => Self::Unfit(reason),
            Wire::Failed(reason) => Self::Failed(reason),
        })
    }
}
