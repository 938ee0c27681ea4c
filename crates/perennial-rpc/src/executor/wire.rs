//! The executor conversation's messages to and from the wire.

use perennial_types::OperatorId;

use super::{ExecutorAction, FromExecutor, Hello, JobNames, ToExecutor, VertexNames};
use crate::taskmanager::wire::{all, each, raw, required};
use crate::wire::{WireError, id, pb};

impl From<FromExecutor> for pb::ExecutorMessage {
    fn from(message: FromExecutor) -> Self {
        use pb::executor_message::Message;
        let message = match message {
            FromExecutor::Hello(hello) => Message::Hello(hello.into()),
            FromExecutor::Answer { id, result } => {
                Message::Answer(pb::ExecutorAnswer { id, error: result.err().map(Into::into) })
            }
            FromExecutor::Execution(report) => Message::Execution(report.into()),
            FromExecutor::Progress(tasks) => {
                Message::Progress(pb::ProgressReport { tasks: all(tasks), ..Default::default() })
            }
            FromExecutor::GroupWatermark(report) => {
                Message::Progress(pb::ProgressReport { group_watermark: Some(report.into()), ..Default::default() })
            }
            FromExecutor::Lease(request) => {
                Message::Progress(pb::ProgressReport { lease: Some(request.into()), ..Default::default() })
            }
            FromExecutor::Checkpoint(report) => Message::Checkpoint(report.into()),
        };
        Self { message: Some(message) }
    }
}

impl TryFrom<pb::ExecutorMessage> for FromExecutor {
    type Error = WireError;

    fn try_from(message: pb::ExecutorMessage) -> Result<Self, WireError> {
        use pb::executor_message::Message;
        Ok(match required(message.message, "message")? {
            Message::Hello(hello) => Self::Hello(hello.try_into()?),
            Message::Answer(pb::ExecutorAnswer { id, error: None }) => Self::Answer { id, result: Ok(()) },
            Message::Answer(pb::ExecutorAnswer { id, error: Some(error) }) => {
                Self::Answer { id, result: Err(error.try_into()?) }
            }
            Message::Execution(report) => Self::Execution(report.try_into()?),
            Message::Progress(pb::ProgressReport { group_watermark: Some(report), .. }) => {
                Self::GroupWatermark(report.try_into()?)
            }
            Message::Progress(pb::ProgressReport { lease: Some(request), .. }) => Self::Lease(request.try_into()?),
            Message::Progress(progress) => Self::Progress(each(progress.tasks)?),
            Message::Checkpoint(report) => Self::Checkpoint(report.try_into()?),
        })
    }
}

impl From<Hello> for pb::ExecutorHello {
    fn from(hello: Hello) -> Self {
        Self {
            protocol: hello.protocol,
            job: raw(hello.job.as_bytes()),
            pid: hello.pid,
            data_port: hello.data_port.into(),
            fence: Some(hello.fence.into()),
            executions: all(hello.executions),
            stale_commands: hello.stale_commands,
            names: Some(hello.names.into()),
            // TaskManagers of 0.1.5 read these flags, `grants_leases` below, and those of a registration. The release after 0.2.0 can
            // stop sending them.
            beats: true,
            uses_relay: hello.uses_relay,
            shares_downloads: true,
            has_leases: hello.has_leases,
            reads_compact_deploy: true,
        }
    }
}

impl TryFrom<pb::ExecutorHello> for Hello {
    type Error = WireError;

    fn try_from(hello: pb::ExecutorHello) -> Result<Self, WireError> {
        Ok(Self {
            // Releases up to 0.1.5 all say 1. This flag came with 0.1.4.
            protocol: if hello.protocol > 1 || hello.shares_downloads { hello.protocol } else { 0 },
            job: id(&hello.job, "hello.job")?,
            pid: hello.pid,
            data_port: u16::try_from(hello.data_port).map_err(|_| {
                WireError::invalid("hello.data_port", format_args!("{} is not a valid port", hello.data_port))
            })?,
            fence: required(hello.fence, "hello.fence")?.into(),
            executions: each(hello.executions)?,
            stale_commands: hello.stale_commands,
            names: hello.names.map(TryInto::try_into).transpose()?.unwrap_or_default(),
            uses_relay: hello.uses_relay,
            has_leases: hello.has_leases,
        })
    }
}

impl From<JobNames> for pb::JobNames {
    fn from(names: JobNames) -> Self {
        let operator = |(id, name): (OperatorId, String)| pb::OperatorName { operator: raw(id.as_bytes()), name };
        let vertex = |of: VertexNames| pb::VertexNames {
            vertex: raw(of.vertex.as_bytes()),
            name: of.name,
            operators: of.operators.into_iter().map(operator).collect(),
        };
        Self { job: names.job, vertices: names.vertices.into_iter().map(vertex).collect() }
    }
}

impl TryFrom<pb::JobNames> for JobNames {
    type Error = WireError;

    fn try_from(names: pb::JobNames) -> Result<Self, WireError> {
        let operator = |of: pb::OperatorName| Ok((id(&of.operator, "names.operator")?, of.name));
        let vertex = |of: pb::VertexNames| {
            let operators = of.operators.into_iter().map(operator).collect::<Result<_, WireError>>()?;
            Ok(VertexNames { vertex: id(&of.vertex, "names.vertex")?, name: of.name, operators })
        };
        let vertices = names.vertices.into_iter().map(vertex).collect::<Result<_, WireError>>()?;
        Ok(Self { job: names.job, vertices })
    }
}

impl From<ToExecutor> for pb::ExecutorCommand {
    fn from(command: ToExecutor) -> Self {
        use pb::executor_command::Action as Wire;
        let action = match command.action {
            ExecutorAction::Deploy(deploy) => Wire::Deploy(deploy.into()),
            ExecutorAction::Cancel { attempts } => Wire::Cancel(pb::CancelExecutions { attempts: all(attempts) }),
            ExecutorAction::Stop => Wire::Stop(pb::StopAll {}),
            ExecutorAction::Heartbeat { leaderless } => {
                Wire::Heartbeat(pb::ExecutorHeartbeat { leaderless, grants_leases: !leaderless, ..Default::default() })
            }
            ExecutorAction::GroupWatermark(answer) => {
                Wire::Heartbeat(pb::ExecutorHeartbeat { group_watermark: Some(answer.into()), ..Default::default() })
            }
            ExecutorAction::Lease(grant) => {
                Wire::Heartbeat(pb::ExecutorHeartbeat { lease: Some(grant.into()), ..Default::default() })
            }
            ExecutorAction::TriggerCheckpoint(trigger) => Wire::TriggerCheckpoint(trigger.into()),
            ExecutorAction::NotifyCheckpoint(notice) => Wire::NotifyCheckpoint(notice.into()),
        };
        Self { fence: Some(command.fence.into()), id: command.id, action: Some(action) }
    }
}

impl TryFrom<pb::ExecutorCommand> for ToExecutor {
    type Error = WireError;

    fn try_from(command: pb::ExecutorCommand) -> Result<Self, WireError> {
        use pb::executor_command::Action as Wire;
        let action = match required(command.action, "command.action")? {
            Wire::Deploy(deploy) => ExecutorAction::Deploy(deploy.try_into()?),
            Wire::Cancel(cancel) => ExecutorAction::Cancel { attempts: each(cancel.attempts)? },
            Wire::Stop(pb::StopAll {}) => ExecutorAction::Stop,
            Wire::Heartbeat(pb::ExecutorHeartbeat { group_watermark: Some(answer), .. }) => {
                ExecutorAction::GroupWatermark(answer.try_into()?)
            }
            Wire::Heartbeat(pb::ExecutorHeartbeat { lease: Some(grant), .. }) => {
                ExecutorAction::Lease(grant.try_into()?)
            }
            Wire::Heartbeat(pb::ExecutorHeartbeat { leaderless, .. }) => ExecutorAction::Heartbeat { leaderless },
            Wire::TriggerCheckpoint(trigger) => ExecutorAction::TriggerCheckpoint(trigger.try_into()?),
            Wire::NotifyCheckpoint(notice) => ExecutorAction::NotifyCheckpoint(notice.try_into()?),
        };
        Ok(Self { fence: required(command.fence, "command.fence")?.into(), id: command.id, action })
    }
}
