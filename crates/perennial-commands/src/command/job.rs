//! `perennial job`: one job, its log and its numbers.

use perennial_client::query::{self, Cause, Explanation};
use perennial_client::rest::Job;
use perennial_client::{Ask, Client};
use perennial_types::{Configuration, JobId, WarningKind};
use serde_json::{Map, Value, json};

use super::{exceptions, list, log};
use crate::args::{Format, Global, JobCommand};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

pub(crate) async fn run(command: JobCommand, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    match command {
        JobCommand::List(options) => return list::run(options, global, config).await,
        JobCommand::Get { job, output } => get(&client, job.find(&client).await?, output.format).await?,
        JobCommand::Explain { job, output } => explain(&client, job.find(&client).await?, output.format).await?,
        JobCommand::Exceptions { job, output } => return exceptions::run(job, output.format, global, config).await,
        JobCommand::Logs { job } => logs(&client, job.find(&client).await?).await?,
        JobCommand::Metrics { job, output } => metrics(&client, job.find(&client).await?, output.format).await?,
    }
    Ok(Exit::Done)
}

pub(crate) fn unknown(job: JobId) -> Failure {
    let error = anyhow::anyhow!("job {job} not found");
    Failure::new(Exit::NotFound, error).hint("perennial list -a shows all jobs")
}

/// As REST answers, so that there is one form of a job for programs.
async fn get(client: &Client, job: JobId, format: Format) -> Result<(), Failure> {
    let details = client.ask(query::Job(job)).await?.ok_or_else(|| unknown(job))?;
    let answer = serde_json::to_value(Job::with_ours(&details)).map_err(anyhow::Error::from)?;
    output::show(format, [job], &answer, || about(&answer, format))
}

/// What holds it up, and what helps.
async fn explain(client: &Client, job: JobId, format: Format) -> Result<(), Failure> {
    let explained = client.ask(query::Explain(job)).await?.ok_or_else(|| unknown(job))?;
    output::show(format, explained.causes.iter().map(|cause| &cause.kind), &explained, || causes(&explained))
}

fn causes(Explanation { name, status, is_measured, causes, .. }: &Explanation) -> String {
    if causes.is_empty() {
        return match status {
            status if status.is_globally_terminal() => format!("Job {name} has ended: it is {status}."),
            _ if *is_measured => format!("Nothing holds up job {name}: no bottleneck was found."),
            _ => format!("Job {name} is {status}, and has no task metrics yet: try again in a few seconds."),
        };
    }
    let line = |Cause { cause, next_step, .. }: &Cause| format!("{cause}\n    {next_step}");
    causes.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A field as text; empty when there is none.
fn text(of: &Value, field: &str) -> String {
    match of.get(field) {
        Some(Value::String(text)) => text.clone(),
        None | Some(Value::Null) => String::new(),
        Some(other) => other.to_string(),
    }
}

fn items<'a>(of: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    of.get(field).and_then(Value::as_array).into_iter().flatten()
}

fn about(job: &Value, format: Format) -> String {
    let since = job.get("start-time").and_then(Value::as_u64).unwrap_or_default();
    let mut fields = vec![
        ("Job", text(job, "jid")),
        ("Name", text(job, "name")),
        ("State", text(job, "state")),
        ("Since", format!("{} UTC", output::date(since))),
        ("Slots", text(job, "slots-needed")),
        ("Restarts", text(job, "restarts")),
        ("Waits for", text(job, "waiting-for")),
        ("Failure", text(job, "failure")),
        ("Artifact", text(job, "artifact")),
        ("Checkpoints", text(job, "checkpoint-directory")),
    ];
    fields.retain(|(_, value)| !value.is_empty());
    let vertices = items(job, "vertices").map(|vertex| {
        let metric = |name| {
            let count = vertex.get("metrics").and_then(|metrics| metrics.get(name)?.as_u64());
            output::thousands(count.unwrap_or_default())
        };
        let (read, written) = (metric("read-records"), metric("write-records"));
        [text(vertex, "name"), text(vertex, "status"), text(vertex, "parallelism"), read, written]
    });
    let vertices = output::table(["VERTEX", "STATE", "PARALLELISM", "RECORDS IN", "RECORDS OUT"], vertices);
    let mut parts = vec![output::fields(fields), vertices];
    if format == Format::Wide {
        let subtasks = items(job, "vertices").flat_map(|vertex| {
            items(vertex, "subtasks").map(|subtask| {
                let place = text(subtask, "taskmanager-id");
                let of = |field| text(subtask, field);
                [text(vertex, "name"), of("subtask"), of("attempt"), of("status"), place, of("failure")]
            })
        });
        parts.push(output::table(["VERTEX", "SUBTASK", "ATTEMPT", "STATE", "TASKMANAGER", "FAILURE"], subtasks));
    }
    parts.join("\n\n")
}

/// What the logs of all processes say of it, in the order of time. A process that is not reached is told of and left out.
async fn logs(client: &Client, job: JobId) -> Result<(), Failure> {
    client.ask(query::Job(job)).await?.ok_or_else(|| unknown(job))?;
    let (id, mut lines) = (job.to_string(), Vec::new());
    for (process, node) in log::all(client).await? {
        match log::whole(client, &process, &node).await {
            Ok(log) => {
                let log = String::from_utf8_lossy(&log);
                lines.extend(
                    log.lines().filter(|line| line.contains(&id)).map(|line| (line.to_owned(), process.clone())),
                );
            }
            Err(failure) => WarningKind::Unavailable
                .warning(format!("the log of {process} is missing: {}", failure.reason()))
                .print(),
        }
    }
    // Each line begins with its time.
    lines.sort();
    lines.iter().try_for_each(|(line, process)| output::line(format_args!("{process}  {line}")))
}

/// Its own metrics, and what its vertices and their operators do at the moment, under Flink's names.
async fn metrics(client: &Client, job: JobId, format: Format) -> Result<(), Failure> {
    let details = client.ask(query::Job(job)).await?.ok_or_else(|| unknown(job))?;
    let checkpoints = client.ask(query::Checkpoints(job)).await?.unwrap_or_default();
    let now = perennial_base::unix_ms();
    let mut all: Vec<(String, _)> = details
        .summary
        .metrics(&details.entered, &checkpoints, now)
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    for vertex in &details.graph.vertices {
        for task in details.executions.iter().filter(|task| task.vertex == vertex.id) {
            let place = format!("{}.{}", vertex.name, task.subtask);
            let values = task.metrics.values().into_iter();
            all.extend(values.map(|(name, value)| (format!("{place}.{name}"), value)));
            for operator in task.metrics.operators.iter() {
                let Some(about) = vertex.operators.iter().find(|about| about.id == operator.operator) else { continue };
                let values = operator.values(&task.metrics).into_iter().chain(operator.own_values());
                all.extend(values.map(|(name, value)| (format!("{place}.{}.{name}", about.name), value)));
            }
        }
    }
    let answer: Map<String, Value> = all.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
    output::show(format, answer.keys(), &answer, || {
        output::table(["METRIC", "VALUE"], all.iter().map(|(name, value)| [name.clone(), value.to_string()]))
    })
}
