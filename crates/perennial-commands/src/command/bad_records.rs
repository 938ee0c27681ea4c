//! The last line about a job that a command has waited for: its late, skipped and rejected records.

use perennial_client::{Ask, Client, JobDetails, query};
use perennial_types::{BadRecordCounts, JobId};

/// Prints the counts of an ended job on standard error, unless all its records were good. The job's outcome does not depend on them.
pub(super) async fn report(client: &Client, job: JobId) {
    match client.ask(query::Job(job)).await {
        Ok(details) => details.as_ref().and_then(line).into_iter().for_each(|line| eprintln!("{line}")),
        Err(error) => eprintln!("note: the counts of late and skipped records of job {job} are unknown: {error}"),
    }
}

/// Earlier attempts count too, because a restart does not read the records before its checkpoint again.
fn line(JobDetails { summary, executions, previous, .. }: &JobDetails) -> Option<String> {
    let counts: BadRecordCounts = previous.iter().chain(executions).map(|one| one.metrics.bad_records()).sum();
    let note = if summary.restarts > 0 { " (approximate, because the job was restarted)" } else { "" };
    (!counts.is_empty()).then(|| format!("job {}: {counts}{note}", summary.job))
}
