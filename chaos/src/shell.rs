//! Programs that a run starts beside the cluster: steps in bash, drivers, and commands of `perennial`.

use std::fs::File;
use std::io::{Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

/// Time for a program to end after SIGTERM.
const TRAP_LIMIT: Duration = Duration::from_secs(5);

/// A program in a process group of its own. Dropped, it ends the group: what a step has left in the background, too.
pub(crate) struct Program {
    child: Child,
    output: File,
    /// Standard error, unless it is part of the output.
    errors: Option<File>,
    /// What it has left in the background outlives it.
    pub(crate) is_released: bool,
}

impl Program {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        Self::spawn(command, None)
    }

    /// For output that is parsed. Standard error is read only if the program fails.
    pub(crate) fn start_with_separate_errors(command: &mut Command) -> Result<Self> {
        Self::spawn(command, Some(tempfile::tempfile()?))
    }

    fn spawn(command: &mut Command, errors: Option<File>) -> Result<Self> {
        let output = tempfile::tempfile()?;
        let stderr = errors.as_ref().unwrap_or(&output).try_clone()?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(stderr).process_group(0);
        let child = command.spawn().with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Self { child, output, errors, is_released: false })
    }

    /// `None` while it runs. Then what it has printed, as an error if it has failed.
    pub(crate) fn ended(&mut self) -> Option<Result<String>> {
        // It is reaped when it is dropped. Until then nobody else can get the number of its group.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(Pid::from_child(&self.child)), options).transpose()?;
        let mut read = || {
            let mut bytes = Vec::new();
            self.output.rewind()?;
            self.output.read_to_end(&mut bytes)?;
            let is_success = status?.exit_status() == Some(0);
            if let Some(errors) = self.errors.as_mut().filter(|_| !is_success) {
                errors.rewind()?;
                errors.read_to_end(&mut bytes)?;
            }
            let said = String::from_utf8_lossy(&bytes).trim().to_owned();
            ensure!(is_success, if said.is_empty() { "it failed without printing anything".to_owned() } else { said });
            Ok(said)
        };
        Some(read())
    }

    /// Waits for its end, unless `give_up` says otherwise.
    pub(crate) fn wait(&mut self, limit: Duration, give_up: fn() -> bool) -> Result<String> {
        let start = Instant::now();
        loop {
            match self.ended() {
                Some(ended) => return ended,
                None if give_up() => bail!("interrupted"),
                None if start.elapsed() > limit => bail!("timed out after {} s", limit.as_secs()),
                None => std::thread::sleep(Duration::from_millis(5)),
            }
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let group = Pid::from_child(&self.child);
        if self.ended().is_none() {
            // A script may have a trap that undoes its fault.
            _ = kill_process_group(group, Signal::TERM);
            _ = self.wait(TRAP_LIMIT, || false);
        }
        if !self.is_released {
            _ = kill_process_group(group, Signal::KILL);
        }
        _ = self.child.wait();
    }
}

/// Whether a program is installed.
pub(crate) fn has(program: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|path| path.join(program).is_file())
}
