//! `perennial savepoint JOB`, `perennial stop JOB` and `perennial checkpoint JOB`: ask for a snapshot of a running job and wait for it.
//!
//! The wish is in the metadata log before anything else happens, so what is interrupted here goes on there; said again under the same
//! trigger id it is the same wish, and is waited for.

use std::time::Duration;

use perennial_client::rest::uri;
use perennial_client::{
    Ask, Client, DispatcherGateway, RequestSnapshotError, SnapshotOperation, SnapshotProgress, SnapshotStatus,
    TakeSnapshot, Unavailable, query,
};
use perennial_types::{Configuration, JobId, RequestId, SnapshotKind};

use super::run::location;
use super::signals::StopSignals;
use crate::args::{Format, Global, SavepointType, SnapshotWait, Stop, TakeCheckpoint, TakeSavepoint};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// How often it is asked how far a snapshot is: seldom enough to cost nothing, often enough to seem at once.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn savepoint(take: TakeSavepoint, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let TakeSavepoint { job, dispose, directory, wait } = take;
    if let Some(path) = dispose {
        return delete(&path, wait.output.format, global, config).await;
    }
    let job = job.ok_or_else(|| Failure::new(Exit::Usage, anyhow::anyhow!("no job was specified")))?;
    let job = job.find(&settings::client(global, config).await?).await?;
    let directory = directory.as_deref().map(location).transpose()?;
    let (wanted, words) =
        (Wanted { job, kind: SnapshotKind::Savepoint, directory }, savepoint_words(job, wait.detached));
    request(wanted, &words, wait, |_, path| savepoint_completed(path), global, config).await
}

fn savepoint_words(job: JobId, is_detached: bool) -> Words {
    let mode = if is_detached { " in detached mode" } else { "" };
    Words {
        intro: vec![format!("Triggering savepoint{mode} for job {job}.")],
        detached: "Successfully trigger manual savepoint",
        what: "savepoint",
        again: format!("perennial savepoint {job}"),
    }
}

fn savepoint_completed(path: &str) -> Vec<String> {
    vec![
        format!("Savepoint completed. Path: {}", uri(path)),
        "You can resume your program from this savepoint with the run command.".to_owned(),
    ]
}

/// Takes the savepoint of `perennial cancel --withSavepoint`, and returns its location. `None` if the wait is interrupted.
pub(crate) async fn before_cancel(
    client: &Client,
    job: JobId,
    request: RequestId,
    directory: Option<String>,
    format: Format,
) -> Result<Option<String>, Failure> {
    let directory = directory.as_deref().map(location).transpose()?;
    let words = savepoint_words(job, false);
    if format.is_for_people() {
        words.intro.iter().try_for_each(output::line)?;
    }
    client.request_snapshot(TakeSnapshot { job, request, kind: SnapshotKind::Savepoint, directory }).await?;
    let Some((_, path)) = completion(client, job, request, &words, format).await? else { return Ok(None) };
    if format.is_for_people() {
        savepoint_completed(&path).iter().try_for_each(output::line)?;
    }
    Ok(Some(path))
}

/// `perennial savepoint --dispose PATH`.
async fn delete(path: &str, format: Format, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let (client, place) = (settings::client(global, config).await?, location(path)?);
    if format.is_for_people() {
        output::line(format_args!("Disposing savepoint '{place}'."))?;
        output::line("Waiting for response...")?;
    }
    client.dispose_savepoint(place.clone()).await?;
    let answer = serde_json::json!({ "disposed": place });
    output::show(format, [&place], &answer, || format!("Savepoint '{place}' disposed."))?;
    Ok(Exit::Done)
}

pub(crate) async fn stop(stop: Stop, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let Stop { job, directory, drain, wait } = stop;
    let job = job.find(&settings::client(global, config).await?).await?;
    let directory = directory.as_deref().map(location).transpose()?;
    let mode = if wait.detached { " in detached mode" } else { "" };
    let what = if drain { "Draining" } else { "Suspending" };
    let form = match wait.form {
        SavepointType::Canonical => "CANONICAL",
        SavepointType::Native => "NATIVE",
    };
    let words = Words {
        intro: vec![
            format!("{what} job \"{job}\" with a {form} savepoint."),
            format!("Triggering stop-with-savepoint{mode} for job {job}."),
        ],
        detached: "Successfully trigger stop-with-savepoint in detached mode",
        what: "stop",
        again: format!("perennial stop {job}"),
    };
    let wanted = Wanted { job, kind: SnapshotKind::Suspend { drain }, directory };
    let completed = |_: u64, path: &str| vec![format!("Savepoint completed. Path: {}", uri(path))];
    request(wanted, &words, wait, completed, global, config).await
}

pub(crate) async fn checkpoint(take: TakeCheckpoint, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let TakeCheckpoint { job, full, wait } = take;
    let job = job.find(&settings::client(global, config).await?).await?;
    let kind = if full { SnapshotKind::FullCheckpoint } else { SnapshotKind::Checkpoint };
    let words = Words {
        intro: vec![format!("Triggering checkpoint for job {job}.")],
        detached: "Successfully trigger manual checkpoint",
        what: "checkpoint",
        again: format!("perennial checkpoint {job}"),
    };
    let form = if full { "(FULL)" } else { "" };
    let completed = |checkpoint: u64, _: &str| {
        vec![
            format!("Checkpoint{form} {checkpoint} for job {job} completed."),
            "You can resume your program from this checkpoint with the run command.".to_owned(),
        ]
    };
    request(Wanted { job, kind, directory: None }, &words, wait, completed, global, config).await
}

/// What is wanted.
struct Wanted {
    job: JobId,
    kind: SnapshotKind,
    directory: Option<String>,
}

/// How it is told, in Flink's words.
struct Words {
    /// Before anything.
    intro: Vec<String>,
    /// When it is not waited for.
    detached: &'static str,
    /// Its name.
    what: &'static str,
    /// How to wait for it again.
    again: String,
}

/// Asks, and waits unless told not to.
async fn request(
    wanted: Wanted,
    words: &Words,
    wait: SnapshotWait,
    completed: impl Fn(u64, &str) -> Vec<String>,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let Wanted { job, kind, directory } = wanted;
    let (client, format) = (settings::client(global, config).await?, wait.output.format);
    let request = wait.trigger_id.unwrap_or_else(RequestId::random);
    if format.is_for_people() {
        words.intro.iter().try_for_each(output::line)?;
    }
    client.request_snapshot(TakeSnapshot { job, request, kind, directory }).await?;
    if wait.detached {
        let answer = serde_json::json!({ "job": job, "trigger-id": request });
        output::show(format, [request], &answer, || format!("{}, triggerId: {request}", words.detached))?;
        return Ok(Exit::Done);
    }
    let Some((checkpoint, location)) = completion(&client, job, request, words, format).await? else {
        return Ok(Exit::Interrupted);
    };
    let answer =
        serde_json::json!({ "job": job, "trigger-id": request, "checkpoint": checkpoint, "location": location });
    output::show(format, [&location], &answer, || completed(checkpoint, &location).join("\n"))?;
    Ok(Exit::Done)
}

/// Waits for a requested snapshot, and returns its number and location. `None` if the wait is interrupted.
async fn completion(
    client: &Client,
    job: JobId,
    request: RequestId,
    words: &Words,
    format: Format,
) -> Result<Option<(u64, String)>, Failure> {
    if format.is_for_people() {
        output::line("Waiting for response...")?;
    }
    let mut signals = StopSignals::listen()?;
    let goes_on =
        format!("the {} continues; to resume waiting for it, run {} --trigger-id {request}", words.what, words.again);
    let operation = tokio::select! {
        operation = follow(client, job, request, words.what) => match operation {
            Ok(operation) => operation,
            Err(error) => return Err(Failure::from(error).hint(goes_on)),
        },
        _ = signals.next() => {
            eprintln!("interrupted; {goes_on}");
            return Ok(None);
        }
    };
    match operation.map(|operation| operation.status) {
        None | Some(SnapshotStatus::InProgress(_)) => Err(RequestSnapshotError::UnknownJob { job }.into()),
        Some(SnapshotStatus::Completed { checkpoint, location }) => Ok(Some((checkpoint.0, location))),
        Some(SnapshotStatus::Failed { reason }) => {
            Err(Failure::new(Exit::Failed, anyhow::anyhow!("the {} of job {job} failed: {reason}", words.what)).hint(
                format!(
                    "perennial exceptions {job} shows the failures of the job, and perennial list -a shows its status"
                ),
            ))
        }
    }
}

/// Waits until the snapshot is there or has failed, and shows how far it is; `None` when the job is not known any more.
async fn follow(
    client: &Client,
    job: JobId,
    request: RequestId,
    what: &str,
) -> Result<Option<SnapshotOperation>, Unavailable> {
    let mut shown = output::Progress::new();
    loop {
        match client.ask(query::Snapshot(job, request)).await? {
            Some(SnapshotOperation { status: SnapshotStatus::InProgress(progress), .. }) => {
                shown.show(&describe(what, progress));
            }
            ended => return Ok(ended),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// How far it is.
fn describe(what: &str, now: SnapshotProgress) -> String {
    let SnapshotProgress { checkpoint: Some(checkpoint), subtasks, acknowledged, bytes } = now else {
        return format!("{what}: waiting for the job to be ready");
    };
    let bytes = output::thousands(bytes);
    format!("{what} {checkpoint}: {acknowledged} of {subtasks} subtasks have acknowledged, {bytes} bytes")
}

#[cfg(test)]
mod tests {
    use perennial_types::CheckpointId;

    use super::*;

    #[test]
    fn progress_has_numbers_once_the_job_has_begun() {
        let none = SnapshotProgress::default();
        let now = SnapshotProgress { checkpoint: Some(CheckpointId(7)), subtasks: 8, acknowledged: 3, bytes: 1234 };
        assert_eq!(describe("savepoint", none), "savepoint: waiting for the job to be ready");
        assert_eq!(describe("savepoint", now), "savepoint 7: 3 of 8 subtasks have acknowledged, 1,234 bytes");
    }
}
