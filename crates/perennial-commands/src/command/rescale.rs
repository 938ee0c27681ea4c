//! `perennial rescale`: another parallelism for a job that runs.

use std::time::{Duration, Instant};

use perennial_client::{Ask, Client, DispatcherGateway, JobDetails, query};
use perennial_types::{Configuration, JobGraph, JobId, Parallelism, RequestId, Rescale as Wish, VertexParallelism};
use serde::Serialize;

use super::StopSignals;
use crate::args::{Global, Rescale};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// How often it is looked whether the job runs.
const POLL: Duration = Duration::from_millis(100);

/// What came of it, as JSON.
#[derive(Debug, Serialize)]
struct Answer {
    job: JobId,
    vertices: Vec<VertexChange>,
    /// How long it took; none when nobody waited.
    took_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct VertexChange {
    name: String,
    before: u32,
    now: u32,
}

pub(crate) async fn run(options: Rescale, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let Rescale { job, parallelism, withdraw, detached, output } = options;
    let job = job.find(&client).await?;
    let wanted = match parallelism {
        Some(parallelism) => Parallelism::Job(parallelism),
        None => details(&client, job).await?.parallelism_before_rescale().ok_or_else(|| {
            Failure::new(Exit::Refused, anyhow::anyhow!("job {job} has no rescale that could be withdrawn"))
        })?,
    };
    let (request, begun) = (RequestId::random(), Instant::now());
    client.rescale_job(job, request, wanted.clone()).await?;
    let goes_on = format!(
        "the rescale continues; perennial list shows what the job waits for, and perennial rescale {job} \
            --withdraw withdraws the rescale"
    );
    let end = async {
        match detached {
            true => details(&client, job).await,
            false => wait(&client, job, request).await.map_err(|failure| failure.hint(goes_on.clone())),
        }
    };
    let mut signals = StopSignals::listen()?;
    let details = tokio::select! {
        end = end => end?,
        _ = signals.next() => {
            eprintln!("interrupted; {goes_on}");
            return Ok(Exit::Interrupted);
        }
    };
    let is_replaced = details.rescale.as_ref().is_some_and(|wish| wish.request != request)
        && details.graph.at_parallelism(&wanted).is_ok_and(|wanted| wanted != details.graph.parallelism());
    if is_replaced && !detached {
        let error =
            anyhow::anyhow!("job {job} was not rescaled as requested: a later request has replaced the rescale");
        return Err(Failure::new(Exit::Refused, error));
    }
    if let (false, Some(reason)) = (detached, details.rescale.as_ref().and_then(|wish| wish.given_up.as_ref())) {
        let error = anyhow::anyhow!("job {job} keeps its parallelism: {reason}");
        return Err(Failure::new(Exit::Refused, error).hint("perennial status shows the available slots"));
    }
    let vertices = details.rescale.map(|wish| changes(&details.graph, &wish)).unwrap_or_default();
    let took_ms = (!detached).then(|| begun.elapsed().as_millis() as u64);
    let answer = Answer { job, vertices, took_ms };
    output::show(output.format, [job], &answer, || {
        let rows = answer.vertices.iter().map(|at| [at.name.clone(), at.before.to_string(), at.now.to_string()]);
        let table = output::table(
            ["VERTEX", "OLD PARALLELISM", if detached { "REQUESTED PARALLELISM" } else { "NEW PARALLELISM" }],
            rows,
        );
        match took_ms {
            _ if withdraw => format!("{table}\nWithdrew the rescale of job {job}."),
            Some(took_ms) => format!("{table}\nRescaled job {job} in {took_ms} ms."),
            None => format!("{table}\nRescaling job {job}."),
        }
    })?;
    Ok(Exit::Done)
}

async fn details(client: &Client, job: JobId) -> Result<JobDetails, Failure> {
    let gone = || Failure::new(Exit::NotFound, anyhow::anyhow!("job {job} is no longer known to the cluster"));
    client.ask(query::Job(job)).await?.ok_or_else(gone)
}

/// Waits until nothing more comes of a wish, and tells what it waits for.
async fn wait(client: &Client, job: JobId, request: RequestId) -> Result<JobDetails, Failure> {
    let mut told = String::new();
    loop {
        let details = details(client, job).await?;
        let status = details.summary.status;
        // A later rescale has followed this one, or replaced it.
        let over = details.rescale.as_ref().is_none_or(|wish| wish.request != request || !wish.is_under_way());
        if over {
            return Ok(details);
        }
        if status.is_globally_terminal() {
            return Err(Failure::new(
                Exit::Failed,
                anyhow::anyhow!("job {job} ended with status {status} before it was rescaled"),
            ));
        }
        let waits_for = details.summary.waiting_for;
        if waits_for != told && !waits_for.is_empty() {
            eprintln!("job {job} waits: {waits_for}");
        }
        told = waits_for;
        tokio::time::sleep(POLL).await;
    }
}

/// Every vertex with what it had and has.
fn changes(graph: &JobGraph, wish: &Wish) -> Vec<VertexChange> {
    let of = |all: &VertexParallelism, id| all.iter().find(|(vertex, _)| *vertex == id).map_or(0, |(_, count)| *count);
    let change = |vertex: &perennial_types::JobVertex| VertexChange {
        name: vertex.name.clone(),
        before: of(&wish.before, vertex.id),
        now: of(&wish.wanted, vertex.id),
    };
    graph.vertices.iter().map(change).collect()
}
