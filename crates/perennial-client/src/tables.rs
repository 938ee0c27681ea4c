//! The status of materialized tables, for `SHOW MATERIALIZED TABLES` and the web UI. Not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_rpc::dispatcher::query::JobActivity;
use perennial_types::deployment::{DeploymentState, DeploymentStatus, RevisionOutcome};
use perennial_types::sql_catalog::{Catalog, Entry};
use perennial_types::{JobId, JobStatus};

use crate::JobSummary;

/// What the cluster says of its deployments and jobs.
pub struct Observed<'a> {
    /// All deployments.
    pub deployments: &'a [DeploymentStatus],
    /// All jobs.
    pub jobs: &'a [JobSummary],
    /// The jobs that have not ended.
    pub activity: &'a BTreeMap<JobId, JobActivity>,
    /// Milliseconds of the Unix epoch.
    pub now_ms: u64,
}

/// How one materialized table is doing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableStatus {
    /// `CHANGING`, `SUSPENDED`, or the status of its job.
    pub status: String,
    /// The age of the input that its last checkpoint has, while its job has not ended.
    pub freshness: Option<Duration>,
    /// The first line of the reason for which its last change or its job has failed.
    pub last_error: Option<String>,
    /// The views and tables that name it.
    pub readers: Vec<String>,
    /// The inputs whose definitions have changed since its job was planned.
    pub outdated_inputs: Vec<String>,
}

impl Observed<'_> {
    /// The status of a table of `catalog`.
    pub fn status(&self, catalog: &Catalog, table: &Entry) -> TableStatus {
        let name = table.name.to_string();
        let mut status = TableStatus {
            readers: catalog.readers(&table.name).map(|reader| reader.name.to_string()).collect(),
            outdated_inputs: catalog.changed_inputs(table).map(ToString::to_string).collect(),
            ..TableStatus::default()
        };
        let Some(deployment) = self.deployments.iter().find(|deployment| deployment.name == name) else {
            return status;
        };
        status.status = match deployment.job_status {
            _ if deployment.phase.is_some() => "CHANGING".to_owned(),
            _ if deployment.state == DeploymentState::Suspended => "SUSPENDED".to_owned(),
            job => job.unwrap_or(JobStatus::Canceled).to_string(),
        };
        let checkpoint = deployment.job.and_then(|job| self.activity.get(&job)?.checkpoint);
        status.freshness =
            checkpoint.map(|(triggered_ms, _)| Duration::from_millis(self.now_ms.saturating_sub(triggered_ms)));
        let of_job = self.jobs.iter().find(|job| Some(job.job) == deployment.job).map(|job| &job.failure);
        let last = deployment.history.last().filter(|last| last.outcome != RevisionOutcome::Deployed);
        let error = of_job.filter(|failure| !failure.is_empty()).or(last.and_then(|last| last.reason.as_ref()));
        status.last_error = error.and_then(|error| error.lines().next()).map(str::to_owned);
        status
    }
}
