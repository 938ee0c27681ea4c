//! `perennial cancel`.

use std::collections::BTreeSet;
use std::time::Duration;

use perennial_client::{Ask, DispatcherGateway, Unavailable, query};
use perennial_coordination::deployment::FINAL_COMMIT_TIMEOUT;
use perennial_types::{Configuration, JobId, RequestId, WarningKind};
use tokio::time::{sleep, timeout};

use super::deployment::delete::uncommitted_output;
use super::take;
use crate::args::{Cancel, Global};
use crate::failure::{Exit, Failure};
use crate::job_name::JobName;
use crate::{output, settings};

/// How long a job may take to end: its final commit, and then the cancellation of its tasks.
const END_TIMEOUT: Duration = FINAL_COMMIT_TIMEOUT.saturating_add(Duration::from_secs(15));

const POLL: Duration = Duration::from_millis(100);

pub(crate) async fn run(options: Cancel, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let format = options.output.format;
    let (job, with_savepoint) = meant(options)?;
    let client = settings::client(global, config).await?;
    let job = job.find(&client).await?;
    // With the id of its savepoint, the cancellation commits nothing that a restore would write again.
    let (request, mut savepoint) = (RequestId::random(), None);
    if let Some(directory) = with_savepoint {
        WarningKind::NextStep
            .warning(format!("as in Flink, cancelling with a savepoint is deprecated: use perennial stop {job}"))
            .print();
        savepoint = take::before_cancel(&client, job, request, directory, format).await?;
        if savepoint.is_none() {
            return Ok(Exit::Interrupted);
        }
    }
    if format.is_for_people() {
        output::line(format_args!("Cancelling job {job}."))?;
    }
    client.cancel_job(job, request).await?;
    await_final_commit(&client, job).await.iter().for_each(|line| eprintln!("{line}"));
    let answer = serde_json::json!({ "job": job, "savepoint": savepoint });
    output::show(format, [job], &answer, || format!("Cancelled job {job}."))?;
    Ok(Exit::Done)
}

/// Waits until a cancelled job with transactional sinks has ended. Returns the lines that say where its uncommitted output is retained.
///
/// The cancellation is recorded, so an error here is no failure. The cluster of an application even ends with its job.
pub async fn await_final_commit(cluster: &dyn DispatcherGateway, job: JobId) -> Vec<String> {
    let ended = async {
        loop {
            match cluster.ask(query::Job(job)).await?.filter(|details| details.graph.has_transactions()) {
                None => return Ok::<_, Unavailable>(Vec::new()),
                Some(details) if details.summary.status.is_globally_terminal() => break,
                Some(_) => sleep(POLL).await,
            }
        }
        Ok(uncommitted_output(&BTreeSet::from([job]), &cluster.retained_snapshots().await?.snapshots))
    };
    match timeout(END_TIMEOUT, ended).await {
        Ok(Ok(warnings)) => warnings.iter().map(ToString::to_string).collect(),
        _ => vec![format!(
            "note: job {job} may not have ended yet; if it cannot commit its output, `perennial savepoint list` shows \
             the checkpoint that retains it"
        )],
    }
}

/// The job, and whether a savepoint is taken first, and where. As in Flink, `-s JOB` names no directory.
fn meant(options: Cancel) -> Result<(JobName, Option<Option<String>>), Failure> {
    match options {
        Cancel { job: Some(job), with_savepoint, .. } => Ok((job, with_savepoint)),
        Cancel { job: None, with_savepoint, .. } => match with_savepoint.flatten().filter(|text| !text.contains('/')) {
            Some(job) => Ok((job.into(), Some(None))),
            None => {
                let problem = anyhow::anyhow!("no job was specified");
                Err(Failure::new(Exit::Usage, problem).hint("perennial list shows the jobs"))
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Format, Output};

    #[test]
    fn what_follows_the_flag_is_the_job_when_nothing_else_is() {
        let job = JobName::from("words".to_owned());
        let output = Output { format: Format::Table };
        let meant = |job: Option<&JobName>, directory: Option<&str>| {
            meant(Cancel { job: job.cloned(), with_savepoint: Some(directory.map(str::to_owned)), output }).ok()
        };
        assert_eq!(meant(Some(&job), Some("/s")), Some((job.clone(), Some(Some("/s".to_owned())))));
        assert_eq!(meant(None, Some("words")), Some((job, Some(None))));
        assert_eq!([meant(None, Some("/s")), meant(None, None)], [None, None]);
    }
}
