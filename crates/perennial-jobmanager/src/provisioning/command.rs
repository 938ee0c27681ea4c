//! The provider that runs a shell command from the JobManager's configuration.

use std::io;
use std::num::NonZeroU32;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use async_trait::async_trait;
use perennial_coordination::provisioning::Target;
use perennial_types::config::options;
use perennial_types::{Configuration, format_duration};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

use super::{Effect, Outcome, Provider, Status};

/// How much of the end of the error output is reported.
const STDERR_BYTES_MAX: usize = 300;

/// Time to read the rest of the error output after a failure. Background processes may keep the pipe open for ever.
const STDERR_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("cannot be run: {0}")]
    Io(#[from] io::Error),
    #[error("was killed after {} (resourcemanager.provider.command-timeout)", format_duration(*.0))]
    TimedOut(Duration),
    #[error("failed ({status}): {stderr}")]
    Failed { status: ExitStatus, stderr: String },
}

#[derive(Debug, Clone)]
pub(super) struct ShellCommand {
    line: String,
    timeout: Duration,
    slots: NonZeroU32,
}

impl ShellCommand {
    pub(super) fn new(line: String, config: &Configuration) -> Self {
        let timeout = config.get(&options::PROVIDER_COMMAND_TIMEOUT);
        Self { line, timeout, slots: config.get(&options::TASKMANAGER_SLOTS) }
    }

    async fn run(&self, target: &Target) -> Result<(), CommandError> {
        let release: Vec<&str> = target.release.iter().map(|name| name.0.as_str()).collect();
        let registered: Vec<&str> = target.busy.iter().chain(&target.idle).map(|name| name.0.as_str()).collect();
        let child = Command::new("/bin/sh")
            .args(["-c", &self.line])
            .env("PERENNIAL_TASKMANAGERS", target.count.to_string())
            .env("PERENNIAL_RELEASE", release.join("\n"))
            .env("PERENNIAL_REGISTERED", registered.join("\n"))
            .env("PERENNIAL_REPLACE_UNREGISTERED", target.replaces_unregistered.to_string())
            .env("PERENNIAL_SLOTS", self.slots.to_string())
            // A TaskManager must not tell systemd that the JobManager's service is stopping.
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let mut group = ProcessGroup(child);
        let mut stderr = group.0.stderr.take();
        let mut tail = Vec::new();
        let exit = async {
            tokio::select! {
                status = group.0.wait() => status,
                () = read_tail(&mut stderr, &mut tail) => group.0.wait().await,
            }
        };
        let status = timeout(self.timeout, exit).await.map_err(|_| CommandError::TimedOut(self.timeout))??;
        if status.success() {
            return Ok(());
        }
        _ = timeout(STDERR_TIMEOUT, read_tail(&mut stderr, &mut tail)).await;
        let stderr = String::from_utf8_lossy(&tail).trim().lines().last().unwrap_or("no error output").to_owned();
        Err(CommandError::Failed { status, stderr })
    }
}

#[async_trait]
impl Provider for ShellCommand {
    async fn apply(&mut self, target: &Target) -> Outcome {
        let key = options::PROVIDER_COMMAND.key;
        match self.run(target).await {
            Ok(()) => {
                let status = Status::Working(format!(
                    "the command in {key} was asked to scale the number of TaskManagers to {}",
                    target.count
                ));
                Outcome { effect: Effect::Applied, status }
            }
            Err(error) => Outcome { effect: Effect::Unknown, status: Status::Failing(format!("{key} {error}")) },
        }
    }
}

async fn read_tail(pipe: &mut Option<ChildStderr>, tail: &mut Vec<u8>) {
    let Some(pipe) = pipe else { return };
    while let Ok(1..) = pipe.read_buf(tail).await {
        tail.drain(..tail.len().saturating_sub(STDERR_BYTES_MAX));
    }
}

/// Kills a command that still runs, with its children, at the timeout and at the end of the leadership.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // A child that was waited for has no id.
        if let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::TaskManagerId;

    use super::*;

    fn command(line: &str) -> ShellCommand {
        ShellCommand::new(line.to_owned(), &Configuration::new())
    }

    #[tokio::test]
    async fn the_command_gets_the_target_and_its_last_error_line_is_reported() {
        let mut target = Target::default();
        target.count = 3;
        target.release = ["a", "b"].map(|name| TaskManagerId(name.to_owned())).into();
        let line = "seq 30000 >&2; echo $PERENNIAL_TASKMANAGERS $PERENNIAL_SLOTS $PERENNIAL_RELEASE >&2; exit 7";
        let error = command(line).run(&target).await.unwrap_err();
        assert_eq!(error.to_string(), "failed (exit status: 7): 3 1 a b");
    }

    #[tokio::test]
    async fn a_background_process_with_the_pipe_does_not_block() {
        command("while echo >&2; do sleep 0.1; done &").run(&Target::default()).await.unwrap();
    }

    #[tokio::test]
    async fn a_command_that_hangs_times_out() {
        let command = ShellCommand { timeout: Duration::from_millis(50), ..command("sleep 600") };
        assert!(matches!(command.run(&Target::default()).await, Err(CommandError::TimedOut(_))));
    }
}
