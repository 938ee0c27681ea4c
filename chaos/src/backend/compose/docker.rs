//! The command lines of Docker and Compose.

use std::ffi::OsStr;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::shell::Program;

pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

pub(super) fn spawn(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<Program> {
    Program::start_with_separate_errors(Command::new("docker").args(args))
}

/// Returns the standard output of `docker`.
pub(super) fn docker(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<String> {
    output(Command::new("docker").args(args))
}

/// Ctrl-C does not cut the command short: the run has to know what is left to undo.
pub(super) fn output(command: &mut Command) -> Result<String> {
    Program::start_with_separate_errors(command)?.wait(TIMEOUT, || false)
}

/// Waits for all commands, even if one fails.
pub(super) fn concurrently(commands: impl Iterator<Item = Vec<String>>) -> Result<()> {
    let started: Vec<_> = commands.map(spawn).collect();
    let results: Vec<_> = started.into_iter().map(|program| program?.wait(TIMEOUT, || false).map(drop)).collect();
    results.into_iter().collect()
}

/// `docker compose`, or else `docker-compose`.
pub(super) fn compose() -> Result<Command> {
    static INSTALLED: LazyLock<Option<(&str, Option<&str>)>> = LazyLock::new(|| {
        [("docker", Some("compose")), ("docker-compose", None)]
            .into_iter()
            .find(|(program, plugin)| output(Command::new(program).args(plugin).arg("version")).is_ok())
    });
    let (program, plugin) = INSTALLED.context("docker compose is not installed")?;
    let mut command = Command::new(program);
    command.args(plugin).env("COMPOSE_HTTP_TIMEOUT", TIMEOUT.as_secs().to_string());
    Ok(command)
}
