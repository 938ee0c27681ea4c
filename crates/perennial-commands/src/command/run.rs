//! `perennial run`: plan, submit, follow.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use perennial_base::BoxFuture;
use perennial_client::{
    Artifact, Client, DispatcherGateway, JobSummary, Prepared, SubmitError, SubmitJobError, Unavailable,
    submit_for_state,
};
use perennial_rpc::dispatcher::request::{CheckSavepoint, SendRequest};
use perennial_rpc::dispatcher::{ErrorCode, RequestError};
use perennial_storage::read_metadata;
use perennial_types::config::options;
use perennial_types::{Configuration, JobId, JobStatus, Location, PlanRequest, RequestId, RestoreSettings};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt;

use super::jars::Jars;
use super::signals::StopSignals;
use super::{bad_records, kept};
use crate::args::{Format, Global, JobChoice, Restore, Run};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// How long a JobManager may take to listen: scripts start it in the background, and submit in the next line.
const START_PATIENCE: Duration = Duration::from_secs(2);

const START_PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn run(run: Run, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let restore = restore_settings(&run.restore, config)?;
    let (prepared, made) = connect_during(&client, Box::pin(prepare(&run.choice, global, config))).await?;
    let job = submit_with_savepoint(&client, &prepared, restore, config).await?;
    drop(made);
    let format = run.output.format;
    let is_document = matches!(format, Format::Json | Format::Yaml);
    if run.detached || !is_document {
        output::show(format, [job], &json!({ "job": job }), || format!("Job has been submitted with JobID {job}"))?;
    }
    if run.detached {
        return say_what_it_waits_for(&client, job).await;
    }
    let ended = wait_until_ended(&client, job, run.cancel_on_exit).await;
    if is_document {
        // Also after an error or an interrupt, because a script needs the id.
        output::show(format, [job], &outcome(job, ended.as_ref().ok().and_then(Option::as_ref)), String::new)?;
    }
    let Some(summary) = ended? else { return Ok(Exit::Interrupted) };
    let finished = require_finished(&summary);
    if finished.is_ok() && format.is_for_people() {
        output::line("Program execution finished")?;
        output::line(format_args!("Job with JobID {job} has finished."))?;
        output::line(format_args!("Job Runtime: {} ms", runtime_ms(&summary)))?;
    }
    bad_records::report(&client, job).await;
    finished.map(|()| Exit::Done)
}

/// The result of an attached `run`. `end` is `None` if the command has stopped waiting.
fn outcome(job: JobId, end: Option<&JobSummary>) -> serde_json::Value {
    json!({
        "job": job,
        "state": end.map(|end| end.status),
        "runtime-ms": end.map(runtime_ms),
        "failure": end.map(|end| &end.failure).filter(|failure| !failure.is_empty()),
    })
}

fn runtime_ms(summary: &JobSummary) -> u64 {
    summary.end_ms.unwrap_or(summary.start_ms).saturating_sub(summary.start_ms)
}

/// Submits the job, and uploads its artifact and its savepoint if only this machine has them.
pub(super) async fn submit_with_savepoint(
    client: &Client,
    prepared: &Prepared,
    restore: Option<RestoreSettings>,
    config: &Configuration,
) -> Result<JobId, Failure> {
    let (artifact, mut job) = (&prepared.artifact, prepared.submission(RequestId::random(), None, restore));
    let (mut has_artifact, mut has_savepoint) = (false, false);
    loop {
        match submit_for_state(client, &mut job, |request| with_older_plan(prepared, request, config)).await? {
            Err(SubmitJobError::UnknownArtifact { .. }) if !has_artifact => {
                with_upload_progress(artifact, client.upload_for_job(artifact)).await?;
                has_artifact = true;
            }
            Err(SubmitJobError::CannotRestore { reason }) if !has_savepoint => {
                job.restore = Some(bring(client, config, job.restore.take(), reason).await?);
                has_savepoint = true;
            }
            submitted => return Ok(submitted.map_err(SubmitError::from)?),
        }
    }
}

/// Plans a SQL job again, with the request that its state needs.
pub(super) async fn with_older_plan(
    prepared: &Prepared,
    request: PlanRequest,
    config: &Configuration,
) -> Result<Prepared, Failure> {
    match request.args.as_slice() {
        args if args == prepared.request.args => eprintln!("note: the job keeps the current time of its state"),
        [.., flag, zone] if flag == "--time-zone" => {
            eprintln!("note: the job keeps the time zone of its state, {zone}")
        }
        _ => eprintln!(
            "note: the job keeps its earlier execution plan, so that its state can be restored; the current plan \
             is used only when the job starts without state"
        ),
    }
    let limit = config.get(&options::JOBMANAGER_PLAN_TIMEOUT);
    Ok(Prepared::new(prepared.artifact.path(), request, limit).await?)
}

/// Connects while the artifact plans. An error of the artifact is reported first.
pub(super) async fn connect_during<T>(
    client: &Client,
    planning: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let until = Instant::now() + START_PATIENCE;
    let (planned, connected) = tokio::join!(planning, client.connect());
    let planned = planned?;
    wait_for_start(connected, until, || client.connect()).await?;
    Ok(planned)
}

/// Connects again while nobody listens, up to a deadline.
async fn wait_for_start<F: Future<Output = Result<(), Unavailable>>>(
    mut connected: Result<(), Unavailable>,
    until: Instant,
    mut connect: impl FnMut() -> F,
) -> Result<(), Unavailable> {
    while matches!(connected, Err(Unavailable::Unreachable { .. })) && Instant::now() < until {
        sleep(START_PAUSE).await;
        connected = connect().await;
    }
    connected
}

/// Brings a savepoint to the cluster that is on this machine alone. Fails with what the cluster has said of any other.
pub(super) async fn bring(
    client: &Client,
    config: &Configuration,
    restore: Option<RestoreSettings>,
    refused: String,
) -> Result<RestoreSettings, SubmitError> {
    let not_accepted = |reason| SubmitError::Submit(SubmitJobError::CannotRestore { reason });
    let Some(restore) = restore else { return Err(not_accepted(refused)) };
    let resolver = kept::resolver(config, client.clone());
    let location = Location::new(&restore.path);
    let is_local = !location.is_cluster() && read_metadata(&resolver, &location).is_ok();
    if !is_local || !is_missing_in_cluster(client, &restore.path).await? {
        return Err(not_accepted(refused));
    }

    let brought = perennial_base::spawn_blocking(move || kept::bring(&resolver, &location)).await;
    let brought = brought.map_err(|panic| not_accepted(panic.to_string()))?;
    let path = brought.map_err(|error| {
        not_accepted(format!(
            "{refused}; uploading the savepoint from this machine \
        failed too: {error}"
        ))
    })?;
    Ok(RestoreSettings { path, ..restore })
}

/// Whether the leader has refused a savepoint because it does not find it.
async fn is_missing_in_cluster(client: &Client, path: &str) -> Result<bool, SubmitError> {
    match client.request(CheckSavepoint(path.to_owned())).await {
        Err(RequestError::Refused { code: ErrorCode::NotFound, .. }) => Ok(true),
        Err(RequestError::Unavailable(error)) => Err(SubmitError::Submit(error.into())),
        _ => Ok(false),
    }
}

/// How often it is shown how far an upload is.
const UPLOAD_LOOK: Duration = Duration::from_millis(100);

/// Waits for a request that may upload the artifact.
pub(super) async fn with_upload_progress<T>(artifact: &Artifact, mut request: BoxFuture<'_, T>) -> T {
    let mut shown = output::Progress::new();
    loop {
        match tokio::time::timeout(UPLOAD_LOOK, &mut request).await {
            Ok(response) => return response,
            Err(_) if artifact.sent() == 0 => {}
            Err(_) => shown.show(&upload(artifact.name(), artifact.sent(), artifact.size())),
        }
    }
}

/// How far an upload is.
fn upload(name: &str, sent: u64, size: u64) -> String {
    match sent * 100 / size.max(1) {
        100.. => format!("uploaded {name}: waiting for a majority of the JobManagers to store it"),
        percent => format!("uploading {name}: {percent} % of {} bytes", output::thousands(size)),
    }
}

/// Why there is no `run-application`.
pub(crate) fn no_application() -> Failure {
    let problem = anyhow::anyhow!(
        "run-application is not supported: Perennial does not start clusters through Kubernetes or YARN"
    );
    Failure::new(Exit::Usage, problem).hint(
        "start an application cluster with perennial standalone-job --jars ARTIFACT, and its TaskManagers with perennial taskmanager; \
         or run the job on an existing cluster: perennial run ARTIFACT",
    )
}

/// What a job is to start from, by flags or else by options.
pub fn restore_settings(flags: &Restore, config: &Configuration) -> Result<Option<RestoreSettings>, Failure> {
    let Some(path) = flags.from.clone().or_else(|| config.get(&options::STATE_RECOVERY_PATH)) else {
        if flags.allow_non_restored || flags.claim.is_some() {
            let problem = anyhow::anyhow!(
                "--allowNonRestoredState and --claimMode need a savepoint or checkpoint to restore from"
            );
            return Err(Failure::new(Exit::Usage, problem).hint("specify one with --fromSavepoint PATH"));
        }
        return Ok(None);
    };
    Ok(Some(RestoreSettings {
        path: location(&path)?,
        allow_non_restored: flags.allow_non_restored || config.get(&options::STATE_RECOVERY_IGNORE_UNCLAIMED),
        claim: flags.claim.unwrap_or_else(|| config.get(&options::STATE_RECOVERY_CLAIM_MODE)),
    }))
}

/// A place that means the same to the JobManagers: a path is made absolute, a URI stays.
pub(crate) fn location(path: &str) -> Result<String, Failure> {
    Ok(Location::new(path).absolute().with_context(|| format!("`{path}` is not a valid path"))?.into())
}

/// Puts the artifact together and asks it for the job. The directory is needed until the artifact is uploaded.
pub(crate) async fn prepare(
    choice: &JobChoice,
    global: &Global,
    config: &Configuration,
) -> Result<(Prepared, TempDir), Failure> {
    let made = tempfile::tempdir().context("cannot create a temporary directory")?;
    let artifact = Jars::of(&choice.artifact, &choice.files)?.artifact(made.path(), config).await;
    let artifact = artifact.map_err(|error| Failure::of_file(Exit::Failed, error))?;
    let limit = config.get(&options::JOBMANAGER_PLAN_TIMEOUT);
    Ok((Prepared::new(&artifact, request(choice, &global.options, config), limit).await?, made))
}

/// What the graph is planned from: `-p`, every `-D` and what the configuration here says of jobs travel with the job.
fn request(choice: &JobChoice, flags: &[String], config: &Configuration) -> PlanRequest {
    let mut config = job_options(flags, config);
    if let Some(parallelism) = choice.parallelism {
        config.insert(options::PARALLELISM_DEFAULT.key.to_owned(), parallelism.to_string());
    }
    PlanRequest { job: choice.job.clone(), args: choice.args.clone(), config }
}

pub(super) fn job_options(flags: &[String], config: &Configuration) -> BTreeMap<String, String> {
    let flags = flags.iter().filter_map(|flag| flag.split_once('='));
    let flags = flags.filter_map(|(key, value)| perennial_config::translated(key.trim(), value.trim()));
    let mut config = config.of_jobs();
    config.extend(flags.map(|(key, value)| (key.to_owned(), value.into_owned())));
    config
}

/// Time an accepted job has to be deployed or to say why it is not, before `run -d` returns without either.
const FIRST_WORD: Duration = Duration::from_millis(500);

/// Tells at once when there are too few slots. The job is accepted: what goes wrong here is no failure.
pub async fn say_what_it_waits_for(client: &Client, job: JobId) -> Result<Exit, Failure> {
    let first_word = async {
        let Ok(Some(mut summaries)) = client.watch_job(job).await else { return None };
        while let Some(Ok(summary)) = summaries.next().await {
            if !summary.waiting_for.is_empty() {
                return Some(summary.waiting_for);
            }
            if !matches!(summary.status, JobStatus::Initializing | JobStatus::Created) {
                return None;
            }
        }
        None
    };
    if let Ok(Some(waiting_for)) = tokio::time::timeout(FIRST_WORD, first_word).await {
        eprintln!("job {job} waits: {waiting_for}");
    }
    Ok(Exit::Done)
}

/// Follows a job to its end. `None` if the wait is interrupted.
pub(super) async fn wait_until_ended(
    client: &Client,
    job: JobId,
    cancel_on_exit: bool,
) -> Result<Option<JobSummary>, Failure> {
    let mut signals = StopSignals::listen()?;
    let goes_on = format!("the job keeps running; perennial list shows it, perennial cancel {job} ends it");
    let end = async {
        let Some(mut summaries) = client.watch_job(job).await? else {
            return Err(Failure::new(Exit::NotFound, anyhow::anyhow!("job {job} is not known to the cluster")));
        };
        let mut told = Told::default();
        while let Some(summary) = summaries.next().await {
            let summary = summary?;
            for line in told.news(&summary) {
                eprintln!("{line}");
            }
            if summary.status.is_globally_terminal() {
                return Ok(summary);
            }
        }
        Err(Failure::new(
            Exit::Unavailable,
            anyhow::anyhow!("lost contact with the cluster while waiting for job {job}"),
        ))
    };
    let summary = tokio::select! {
        end = end => match end {
            Ok(summary) => summary,
            Err(failure) => return Err(failure.hint(goes_on)),
        },
        _ = signals.next() => {
            if cancel_on_exit {
                eprintln!("interrupted; cancelling job {job}");
                client.cancel_job(job, RequestId::random()).await?;
                return Ok(None);
            }
            eprintln!("interrupted; {goes_on}");
            return Ok(None);
        }
    };
    Ok(Some(summary))
}

/// Any end but FINISHED is an error.
pub(super) fn require_finished(summary: &JobSummary) -> Result<(), Failure> {
    let job = summary.job;
    match summary.status {
        JobStatus::Finished => Ok(()),
        JobStatus::Failed => {
            Err(Failure::new(Exit::JobFailed, anyhow::anyhow!("job {job} FAILED: {}", summary.failure))
                .hint(format!("perennial exceptions {job} shows all its failures")))
        }
        other => Err(Failure::new(Exit::Failed, anyhow::anyhow!("job {job} ended {other}"))),
    }
}

/// What the user has been told of a job.
#[derive(Debug, Default)]
struct Told {
    status: Option<JobStatus>,
    waiting_for: String,
    restarts: u32,
}

impl Told {
    /// Lines for what is new in a summary.
    fn news(&mut self, summary: &JobSummary) -> Vec<String> {
        let mut lines = Vec::new();
        if self.status != Some(summary.status) {
            lines.push(format!("job {} is {}", summary.job, summary.status));
        }
        if self.waiting_for != summary.waiting_for && !summary.waiting_for.is_empty() {
            lines.push(format!("job {} waits: {}", summary.job, summary.waiting_for));
        }
        if self.restarts < summary.restarts {
            lines.push(format!("job {} was restarted (restarts so far: {})", summary.job, summary.restarts));
        }
        *self =
            Self { status: Some(summary.status), waiting_for: summary.waiting_for.clone(), restarts: summary.restarts };
        lines
    }
}

#[cfg(test)]
mod tests {
    use perennial_config::Loader;
    use perennial_types::ClaimMode;
    use perennial_types::config::Origin;

    use super::*;

    #[tokio::test]
    async fn a_jobmanager_that_is_starting_is_waited_for() {
        let refused = || Err(Unavailable::Unreachable { reason: "a:1: connection refused".to_owned() });
        let mut answers = vec![Ok(()), refused()];
        let connect = || std::future::ready(answers.pop().unwrap());
        assert!(wait_for_start(refused(), Instant::now() + Duration::from_secs(600), connect).await.is_ok());
        assert!(wait_for_start(refused(), Instant::now(), || async { Ok(()) }).await.is_err());
    }

    #[test]
    fn options_and_parallelism_travel_with_the_job() {
        let choice = JobChoice {
            job: Some("words".to_owned()),
            parallelism: Some(4),
            files: Vec::new(),
            artifact: "job".into(),
            args: vec!["--input".to_owned()],
        };
        let flags = ["pipeline.name = a=b", "parallelism.default=1", "state.backend=hashmap", "restart-strategy=none"];
        let mut config = Configuration::new();
        for (key, value) in [("execution.checkpointing.interval", "7 s"), ("pipeline.name", "c"), ("rest.port", "1")] {
            config.set(key, value, Origin::Flag(key.to_owned())).unwrap();
        }
        let request = request(&choice, &flags.map(str::to_owned), &config);
        let keys: Vec<&String> = request.config.keys().collect();
        let expected =
            ["execution.checkpointing.interval", "parallelism.default", "pipeline.name", "restart-strategy.type"];
        assert_eq!(keys, expected);
        assert_eq!(request.config["pipeline.name"], "a=b");
        assert_eq!(request.config["parallelism.default"], "4", "-p wins");
        assert_eq!((request.job.as_deref(), request.args.len()), (Some("words"), 1));
    }

    #[test]
    fn what_a_job_starts_from_is_said_by_flags_or_else_by_options() {
        let flags = |from: Option<&str>, allow_non_restored, claim| Restore {
            from: from.map(str::to_owned),
            allow_non_restored,
            claim,
        };
        let mut loader = Loader::new();
        assert_eq!(restore_settings(&flags(None, false, None), &Configuration::new()).unwrap(), None);
        for nothing in [flags(None, false, Some(ClaimMode::Claim)), flags(None, true, None)] {
            let refused = restore_settings(&nothing, &Configuration::new()).unwrap_err();
            assert_eq!(refused.report(), Exit::Usage);
        }
        loader.flag("execution.savepoint.path=/s/1");
        loader.flag("execution.state-recovery.ignore-unclaimed-state=true");
        loader.flag("execution.state-recovery.claim-mode=claim");
        let config = loader.finish().unwrap().config;
        let (path, allow_non_restored) = ("/s/1".to_owned(), true);
        let expected = RestoreSettings { path, allow_non_restored, claim: ClaimMode::Claim };
        assert_eq!(restore_settings(&flags(None, false, None), &config).unwrap(), Some(expected.clone()));
        let flagged = restore_settings(&flags(Some("/s/2"), false, Some(ClaimMode::NoClaim)), &config).unwrap();
        assert_eq!(flagged, Some(RestoreSettings { path: "/s/2".to_owned(), claim: ClaimMode::NoClaim, ..expected }));
    }

    #[test]
    fn an_upload_says_how_far_it_is() {
        assert_eq!(upload("job", 0, 2_000_000), "uploading job: 0 % of 2,000,000 bytes");
        assert_eq!(upload("job", 1_999_999, 2_000_000), "uploading job: 99 % of 2,000,000 bytes");
        assert!(upload("job", 7, 7).starts_with("uploaded job: waiting for a majority"));
    }

    #[test]
    fn only_news_is_told() {
        let mut summary = JobSummary {
            job: JobId::from_bytes([1; 16]),
            name: String::new(),
            status: JobStatus::Created,
            start_ms: 0,
            end_ms: None,
            tasks: Default::default(),
            slots_needed: 8,
            waiting_for: "needs 8 slots".to_owned(),
            wait_cause: Some(perennial_types::WaitCause::Slots),
            failure: String::new(),
            restarts: 0,
            modified_ms: 3,
        };
        let mut told = Told::default();
        assert_eq!(told.news(&summary).len(), 2);
        assert!(told.news(&summary).is_empty());
        (summary.status, summary.waiting_for) = (JobStatus::Running, String::new());
        assert_eq!(told.news(&summary), ["job 01010101010101010101010101010101 is RUNNING"]);
    }
}
