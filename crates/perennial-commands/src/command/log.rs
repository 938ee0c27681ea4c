//! `perennial log`: what processes write about themselves, as they write it, and more or less of it for a while.

use std::time::Duration;

use perennial_client::{
    Ask, Client, Finding, GroupGateway, Inquiry, Instruction, LogLevel, LogName, Node, Unavailable, query,
};
use perennial_types::{Configuration, TaskManagerId, WarningKind, format_duration};

use crate::args::Global;
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// Between two looks at a log that had nothing new.
const PAUSE: Duration = Duration::from_millis(250);

/// Between two questions to a process that is not there.
const AWAY_PAUSE: Duration = Duration::from_secs(1);

/// How much of a log is searched for the lines to begin with.
const END_BYTES: u64 = 256 << 10;

pub(crate) async fn level(
    node: Option<String>,
    level: LogLevel,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let nodes = match node {
        Some(name) => vec![(name.clone(), find(&client, &name).await?)],
        None => all(&client).await?,
    };
    let mut result = Ok(Exit::Done);
    for (name, node) in nodes {
        match client.instruct(node, Instruction::LogLevel(level.clone())).await {
            Ok(()) => output::line(format_args!(
                "{name} logs at level `{}` for the next {}",
                level.filter,
                format_duration(level.lasts)
            ))?,
            // The others are told all the same.
            Err(error) => result = Err(error.into()),
        }
    }
    result
}

/// Every process of the cluster by its name, JobManagers first.
pub(crate) async fn all(client: &Client) -> Result<Vec<(String, Node)>, Failure> {
    let members = client.ask(query::Cluster).await?.members.into_iter();
    let taskmanagers = client.ask(query::TaskManagers).await?.into_iter();
    let taskmanagers = taskmanagers.map(|at| (at.id.0.clone(), Node::TaskManager(at.id)));
    Ok(members.map(|at| (at.name.clone(), Node::JobManager(at.name))).chain(taskmanagers).collect())
}

/// The process of this name: a member, or else a TaskManager, whether or not it is there.
async fn find(client: &Client, name: &str) -> Result<Node, Failure> {
    let is_member = client.ask(query::Cluster).await?.members.iter().any(|member| member.name == name);
    let name = name.to_owned();
    Ok(if is_member { Node::JobManager(name) } else { Node::TaskManager(TaskManagerId(name)) })
}

/// What is in a log file from `offset` on, and how long it is; `None` while no such process is there.
async fn read(client: &Client, node: &Node, file: &LogName, offset: u64) -> Result<Option<(Vec<u8>, u64)>, Failure> {
    match client.ask(query::Inspect(node.clone(), Inquiry::ReadLog { file: file.clone(), offset })).await? {
        Some(Finding::Chunk { bytes, size }) => Ok(Some((bytes.into(), size))),
        Some(Finding::Missing(what)) => Err(Failure::new(Exit::NotFound, anyhow::anyhow!(what))),
        Some(_) => Err(Unavailable::Store { reason: "unexpected response".to_owned() }.into()),
        None => Ok(None),
    }
}

/// The whole log of the process of this name.
pub(crate) async fn whole(client: &Client, name: &str, node: &Node) -> Result<Vec<u8>, Failure> {
    let mut log = Vec::new();
    loop {
        let (bytes, _) = read(client, node, &LogName::Log, log.len() as u64).await?.ok_or_else(|| away(name))?;
        if bytes.is_empty() {
            return Ok(log);
        }
        log.extend(bytes);
    }
}

fn away(name: &str) -> Failure {
    let error = anyhow::anyhow!("unknown process {name}: no JobManager or TaskManager has this name");
    Failure::new(Exit::NotFound, error).hint("perennial status lists the JobManagers and TaskManagers")
}

/// Prints the last lines of a log, and then what is added to it.
pub(crate) async fn tail(
    name: &str,
    lines: usize,
    stdout: bool,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let node = find(&client, name).await?;
    let file = if stdout { LogName::Output } else { LogName::Log };
    let (_, size) = read(&client, &node, &file, u64::MAX).await?.ok_or_else(|| away(name))?;
    let start = size.saturating_sub(END_BYTES);
    let (end, _) = read(&client, &node, &file, start).await?.ok_or_else(|| away(name))?;
    let mut offset = start + end.len() as u64;
    let mut is_read = output::text(last_lines(&end, lines))?;
    let mut is_away = false;
    while is_read {
        match read(&client, &node, &file, offset).await {
            // The file was rolled: the next one has its name.
            Ok(Some((_, size))) if size < offset => offset = 0,
            Ok(Some((bytes, _))) => {
                is_away = false;
                // A part may end within a character, which the next read then gets as a whole.
                let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1);
                let bytes = bytes.get(..end).unwrap_or_default();
                offset += bytes.len() as u64;
                match bytes.is_empty() {
                    true => tokio::time::sleep(PAUSE).await,
                    false => is_read = output::text(bytes)?,
                }
            }
            Err(failure) if !failure.is_unavailable() => return Err(failure),
            Ok(None) | Err(_) => {
                if !std::mem::replace(&mut is_away, true) {
                    WarningKind::Unavailable.warning(format!("{name} does not answer; waiting for it")).print();
                }
                tokio::time::sleep(AWAY_PAUSE).await;
            }
        }
    }
    Ok(Exit::Done)
}

/// The last so many lines of a text.
fn last_lines(text: &[u8], count: usize) -> &[u8] {
    let ends = text.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at + 1);
    // The end of the last line is no beginning of one.
    let start = ends.filter(|start| *start < text.len()).nth(count.saturating_sub(1));
    match count {
        0 => &[],
        _ => text.get(start.unwrap_or(0)..).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_counted_from_the_end() {
        for (text, count, expected) in [
            ("a\nb\nc\n", 2, "b\nc\n"),
            ("a\nb\nc", 2, "b\nc"),
            ("a\nb\n", 5, "a\nb\n"),
            ("a\n", 0, ""),
            ("", 3, ""),
            ("\n\n", 1, "\n"),
        ] {
            assert_eq!(last_lines(text.as_bytes(), count), expected.as_bytes(), "{count} of {text:?}");
        }
    }
}
