//! What `perennial sql` asks of a cluster. The command itself is in `perennial-cli`, so that this crate compiles no SQL.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use perennial_client::{Client, DispatcherGateway, Prepared};
use perennial_types::config::options;
use perennial_types::frozen_text::is_parallelism_warning;
use perennial_types::{Configuration, JobId, PlanRequest, RequestId, RestoreSettings, Warning, WarningKind};

pub use super::cancel::await_final_commit;
pub use super::deployment::delete::{jobs_of, slots_of_failure, uncommitted_output};
pub use super::run::say_what_it_waits_for as detach;
use super::{run, savepoint, take};
use crate::args::{Format, Global, JobChoice, Output, SavepointCommand, SavepointType, SnapshotWait, Stop};
use crate::failure::{Exit, Failure};
use crate::job_name::JobName;

/// The job of the `perennial` binary that runs a script.
pub const JOB: &str = "sql";

/// The options that `perennial run` would submit a job with.
pub fn job_options(global: &Global, config: &Configuration) -> BTreeMap<String, String> {
    run::job_options(&global.options, config)
}

/// The warnings that apply to a plan whose sources have at most this parallelism, for a job with these options.
///
/// The planner cannot leave out those about parallel sources: warnings are part of the job graph, and a deployment whose
/// operators change is upgraded instead of rescaled.
pub fn applicable_warnings(mut warnings: Vec<Warning>, parallelism: u32, config: &Configuration) -> Vec<Warning> {
    let is_parallel = parallelism > 1 || config.get(&options::AUTOSCALER_ENABLED);
    warnings.retain(|warning| is_parallel || !is_parallelism_warning(warning.text()));
    warnings
}

pub(super) fn executable() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("cannot find the path of this executable")
}

/// Plans a job of this executable, and connects meanwhile.
pub async fn prepare(client: &Client, request: PlanRequest, config: &Configuration) -> Result<Prepared, Failure> {
    let (path, limit) = (executable()?, config.get(&options::JOBMANAGER_PLAN_TIMEOUT));
    run::connect_during(client, async { Ok(Prepared::new(&path, request, limit).await?) }).await.map_err(|failure| {
        let hint = "specify a running cluster with -m HOST:PORT, or run the statement in this process with --local";
        if failure.is_unavailable() { failure.hint(hint) } else { failure }
    })
}

/// Submits a job of this executable.
pub async fn submit(
    client: &Client,
    prepared: &Prepared,
    restore: Option<RestoreSettings>,
    global: &Global,
    config: &Configuration,
) -> Result<JobId, Failure> {
    let accepted = restore.as_ref().filter(|restore| restore.allow_non_restored);
    if let Some(RestoreSettings { path, .. }) = accepted {
        // The cluster may be able to read a savepoint that this machine cannot.
        let listed = savepoint::list_differences(path, prepared, global, config).await;
        listed.unwrap_or_else(|_| {
            WarningKind::Unavailable
                .warning(format!(
                    "{path} cannot be read on this machine, so changes to the query since that savepoint cannot \
                 be listed"
                ))
                .print()
        });
    }
    run::submit_with_savepoint(client, prepared, restore, config).await
}

/// Prints what each operator of a job of this executable would restore from a savepoint.
pub async fn check_savepoint(
    request: PlanRequest,
    restore: RestoreSettings,
    format: Format,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let options = request.config.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let choice = JobChoice {
        job: request.job,
        parallelism: None,
        files: Vec::new(),
        artifact: executable()?,
        args: request.args,
    };
    let RestoreSettings { path, allow_non_restored, .. } = restore;
    let check = SavepointCommand::Check { path, allow_non_restored, choice, output: Output { format } };
    savepoint::run(check, &Global { options, ..global.clone() }, config).await
}

/// Waits until a job has finished.
pub async fn wait(client: &Client, job: JobId) -> Result<Exit, Failure> {
    let Some(summary) = run::wait_until_ended(client, job, false).await? else { return Ok(Exit::Interrupted) };
    super::bad_records::report(client, job).await;
    run::require_finished(&summary).map(|()| Exit::Done)
}

/// Cancels the job with this name, id or id prefix.
pub async fn cancel(client: &Client, job: String) -> Result<(), Failure> {
    let job = JobName::from(job).find(client).await?;
    client.cancel_job(job, RequestId::random()).await?;
    await_final_commit(client, job).await.iter().for_each(|line| eprintln!("{line}"));
    eprintln!("Cancelled job {job}.");
    Ok(())
}

/// Stops a job with a savepoint, and prints its path.
pub async fn stop(
    job: String,
    drain: bool,
    directory: Option<String>,
    format: Format,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let wait =
        SnapshotWait { detached: false, form: SavepointType::Canonical, trigger_id: None, output: Output { format } };
    take::stop(Stop { job: job.into(), directory, drain, wait }, global, config).await
}
