//! How a job is named on the command line.

use perennial_client::{Ask, Client, JobSummary, query};
use perennial_types::JobId;

use crate::failure::{Exit, Failure};

/// A job by its id, the beginning of its id, or its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobName(String);

impl From<String> for JobName {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<JobId> for JobName {
    fn from(job: JobId) -> Self {
        Self(job.to_string())
    }
}

impl JobName {
    /// The job that is meant. A whole id is taken as it is, whether there is such a job or not.
    pub(crate) async fn find(&self, client: &Client) -> Result<JobId, Failure> {
        match self.0.parse() {
            Ok(job) => Ok(job),
            Err(_) => self.choose(&client.ask(query::Jobs).await?),
        }
    }

    /// Of several with this name the one that has not ended.
    fn choose(&self, jobs: &[JobSummary]) -> Result<JobId, Failure> {
        let text = &self.0;
        let id = text.to_ascii_lowercase();
        let is_meant =
            |job: &&JobSummary| job.name == *text || (!id.is_empty() && job.job.to_string().starts_with(&id));
        let mut meant: Vec<&JobSummary> = jobs.iter().filter(is_meant).collect();
        if meant.iter().any(|job| !job.status.is_globally_terminal()) {
            meant.retain(|job| !job.status.is_globally_terminal());
        }
        match meant.as_slice() {
            [job] => Ok(job.job),
            [] => {
                let error = anyhow::anyhow!("no job has the name or id `{text}`");
                Err(Failure::new(Exit::NotFound, error).hint("perennial list -a shows all jobs"))
            }
            several => {
                let several: Vec<String> =
                    several.iter().map(|job| format!("{} ({}, {})", job.job, job.name, job.status)).collect();
                let error = anyhow::anyhow!("`{text}` is ambiguous: it matches {}", several.join(" or "));
                Err(Failure::new(Exit::Usage, error).hint("use a longer prefix of the job's id"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::JobStatus;

    use super::*;

    fn job(number: u8, name: &str, status: JobStatus) -> JobSummary {
        JobSummary {
            job: JobId::from_bytes([number; 16]),
            name: name.to_owned(),
            status,
            start_ms: 0,
            end_ms: None,
            modified_ms: 0,
            tasks: Default::default(),
            slots_needed: 0,
            waiting_for: String::new(),
            wait_cause: None,
            failure: String::new(),
            restarts: 0,
        }
    }

    #[test]
    fn a_job_is_found_by_name_or_the_beginning_of_its_id() {
        let jobs = [
            job(0x1a, "words", JobStatus::Failed),
            job(0x1b, "words", JobStatus::Running),
            job(0x2a, "visits", JobStatus::Finished),
            job(0x2b, "visits", JobStatus::Canceled),
        ];
        let found = |text: &str| JobName(text.to_owned()).choose(&jobs).map(|job| job.as_bytes()[0]).ok();
        for (text, expect) in [
            ("words", Some(0x1b)),
            ("1A1a", Some(0x1a)),
            ("1", Some(0x1b)),
            ("2a", Some(0x2a)),
            ("visits", None),
            ("2", None),
            ("word", None),
            ("", None),
        ] {
            assert_eq!(found(text), expect, "{text}");
        }
    }
}
