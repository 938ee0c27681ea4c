//! `perennial cancel`.

use perennial_client::DispatcherGateway;
use perennial_types::{Configuration, RequestId};

use super::take;
use crate::args::{Cancel, Global};
use crate::failure::{Exit, Failure};
use crate::job_name::JobName;
use crate::{output, settings};

pub(crate) async fn run(options: Cancel, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let format = options.output.format;
    let (job, with_savepoint) = meant(options)?;
    let client = settings::client(global, config).await?;
    let job = job.find(&client).await?;
    let mut savepoint = None;
    if let Some(directory) = with_savepoint {
        eprintln!("warning: as in Flink, cancelling with a savepoint is deprecated: use perennial stop {job}");
        savepoint = take::before_cancel(&client, job, directory, format).await?;
        if savepoint.is_none() {
            return Ok(Exit::Interrupted);
        }
    }
    if format.is_for_people() {
        output::line(format_args!("Cancelling job {job}."))?;
    }
    client.cancel_job(job, RequestId::random()).await?;
    let answer = serde_json::json!({ "job": job, "savepoint": savepoint });
    output::show(format, [job], &answer, || format!("Cancelled job {job}."))?;
    Ok(Exit::Done)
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
