//! `perennial tm`: TaskManagers, their machines and their logs.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_client::request::{SendRequest, TaskManagerVersions};
use perennial_client::{Ask, Client, TaskManagerSummary, query};
use perennial_types::{Configuration, TaskManagerId, format_duration};
use serde_json::{Value, json};

use super::maintenance;
use crate::args::{Format, Global, TaskManagersCommand};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// The versions of the TaskManagers.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<TaskManagerId, String>);

impl Versions {
    pub(super) async fn ask(client: &Client) -> Self {
        Self(client.request(TaskManagerVersions).await.unwrap_or_default())
    }

    pub(super) fn get(&self, at: &TaskManagerSummary) -> Option<&str> {
        self.0.get(&at.id).map(String::as_str)
    }

    pub(super) fn cell(&self, at: &TaskManagerSummary) -> String {
        self.get(at).unwrap_or("-").to_owned()
    }
}

pub(crate) async fn run(
    command: TaskManagersCommand,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    match command {
        TaskManagersCommand::List { output } => {
            list(&client.ask(query::TaskManagers).await?, &Versions::ask(&client).await, output.format)?
        }
        TaskManagersCommand::Get { id, output } => {
            let all = client.ask(query::TaskManagers).await?;
            let found = all.iter().find(|at| at.id.0 == id).ok_or_else(|| unknown(&id))?;
            let versions = Versions::ask(&client).await;
            output::show(output.format, [&found.id], &answer(found, &versions), || about(found, &versions))?;
        }
        TaskManagersCommand::Logs { id, stdout } => {
            let path = format!("/taskmanagers/{id}/{}", if stdout { "stdout" } else { "log" });
            output::text(&client.get(&path).await?)?;
        }
        TaskManagersCommand::Drain { id, undo } => maintenance::drain(&client, id, undo, config).await?,
    }
    Ok(Exit::Done)
}

fn unknown(id: &str) -> Failure {
    let error = anyhow::anyhow!("TaskManager {id} not found");
    Failure::new(Exit::NotFound, error).hint("perennial tm list shows the TaskManagers")
}

fn answer(at: &TaskManagerSummary, versions: &Versions) -> Value {
    let metrics = at.process.values().into_iter().map(|(name, value)| (name.to_owned(), json!(value)));
    json!({
        "id": at.id, "host": at.host, "pid": at.pid, "slots": at.slots, "free-slots": at.free_slots,
        "heartbeat-age-ms": at.heartbeat_age_ms, "jobs": at.allocated,
        "cpu-cores": at.hardware.cpu_cores, "memory-bytes": at.hardware.memory_bytes,
        "managed-memory-bytes": at.hardware.managed_memory_bytes,
        "metrics": metrics.collect::<serde_json::Map<_, _>>(), "unfit": at.unfit, "version": versions.get(at),
        "state": state(at),
    })
}

fn list(taskmanagers: &[TaskManagerSummary], versions: &Versions, format: Format) -> Result<(), Failure> {
    if taskmanagers.is_empty() && format.is_for_people() {
        output::line("No TaskManagers.")?;
        eprintln!("hint: start a TaskManager: perennial taskmanager");
        return Ok(());
    }
    let answers: Vec<Value> = taskmanagers.iter().map(|at| answer(at, versions)).collect();
    let row = |at: &TaskManagerSummary| {
        let (pid, free) = (at.pid.to_string(), at.free_slots.to_string());
        [at.id.0.clone(), at.host.clone(), pid, slots(at), free, last_heard(at), versions.cell(at)]
    };
    let wide = |at: &TaskManagerSummary| {
        let [id, host, pid, slots, free, heard, version] = row(at);
        let memory = output::thousands(at.process.data_bytes);
        [id, host, pid, slots, free, heard, version, processors(at), memory, jobs(at)]
    };
    output::show(format, taskmanagers.iter().map(|at| &at.id), &answers, || match format {
        Format::Wide => output::table(
            ["NAME", "HOST", "PID", "SLOTS", "FREE", "LAST HEARTBEAT", "VERSION", "CPUS", "MEMORY (BYTES)", "JOBS"],
            taskmanagers.iter().map(wide),
        ),
        _ => output::table(
            ["NAME", "HOST", "PID", "SLOTS", "FREE", "LAST HEARTBEAT", "VERSION"],
            taskmanagers.iter().map(row),
        ),
    })
}

fn last_heard(at: &TaskManagerSummary) -> String {
    format!("{} ms ago", output::thousands(at.heartbeat_age_ms))
}

/// How many slots it offers, or why none.
fn slots(at: &TaskManagerSummary) -> String {
    match state(at) {
        "ready" => at.slots.to_string(),
        state => state.to_owned(),
    }
}

fn state(at: &TaskManagerSummary) -> &'static str {
    match at.unfit {
        Some(_) => "unfit",
        None if at.is_draining() => "draining",
        None if at.is_drained() => "drained",
        None => "ready",
    }
}

/// How many processors it keeps busy, of how many.
fn processors(at: &TaskManagerSummary) -> String {
    let busy = at.process.recent_cpu_ns as f64 / 1e6 / at.process.recent_ms.max(1) as f64;
    format!("{busy:.2} of {}", at.hardware.cpu_cores)
}

/// The jobs that hold its slots, each once.
fn jobs(at: &TaskManagerSummary) -> String {
    let jobs: std::collections::BTreeSet<String> = at.allocated.iter().map(ToString::to_string).collect();
    if jobs.is_empty() { "-".to_owned() } else { jobs.into_iter().collect::<Vec<_>>().join(" ") }
}

fn about(at: &TaskManagerSummary, versions: &Versions) -> String {
    let memory = format!(
        "{} bytes used, of {} on the machine",
        output::thousands(at.process.data_bytes),
        output::thousands(at.hardware.memory_bytes)
    );
    output::fields([
        ("Name", at.id.to_string()),
        ("Process", format!("{} on {}", at.pid, at.host)),
        ("Version", versions.cell(at)),
        ("Slots", at.unfit.clone().unwrap_or_else(|| format!("{}, {} free", slots(at), at.free_slots))),
        ("Last heartbeat", last_heard(at)),
        ("CPUs", format!("{} busy", processors(at))),
        ("Memory", memory),
        ("CPU time", format_duration(Duration::from_millis(at.process.cpu_ns / 1_000_000))),
        ("Jobs", jobs(at)),
    ])
}
