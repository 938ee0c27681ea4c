//! Tells users how to resume a job whose executable is too old.

use perennial_meta::StateReader;
use perennial_types::config::options;
use perennial_types::deployment::record::Deployment;
use perennial_types::{JobGraph, JobId, OLDEST_JOB};

/// What such a job waits for, with the command that resumes it. `checkpoint` is the location of its newest one.
pub(super) fn advice(state: &StateReader, job: JobId, graph: &JobGraph, checkpoint: Option<&str>) -> String {
    // A store that cannot be read ends the process.
    let deployment = state.deployments().unwrap_or_default().into_iter().find(|it| it.job == Some(job));
    let table = deployment.as_ref().and_then(|it| it.current.as_ref()?.spec.table.as_ref());
    let is_sql = graph.config.contains_key(options::PIPELINE_SQL_SCRIPT.key);
    let rebuild = if is_sql { "" } else { "rebuild it, " };
    let step = match (table, &deployment, checkpoint) {
        (Some(table), ..) => {
            format!("run `CREATE OR ALTER MATERIALIZED TABLE {}` with its unchanged query", table.name)
        }
        (_, Some(Deployment { name, .. }), _) => {
            let mode = if checkpoint.is_some() { "last-state" } else { "stateless" };
            format!("{rebuild}run `perennial deploy` with the job file of {name}, and `upgrade-mode: {mode}`")
        }
        (_, None, Some(location)) if is_sql => {
            let key = options::STATE_RECOVERY_PATH.key;
            format!("run `perennial cancel {job}`, then `perennial sql -D {key}={location} -f SCRIPT`")
        }
        (_, None, Some(location)) => {
            format!("{rebuild}run `perennial cancel {job}`, then `perennial run -s {location} EXECUTABLE`")
        }
        (_, None, None) => format!("run `perennial cancel {job}`, and submit a new build"),
    };
    let state =
        checkpoint.map_or("the job has no checkpoint".to_owned(), |it| format!("the checkpoint {it} is retained"));
    format!("a newer executable, because this one was built before release {OLDEST_JOB} ({state}): {step}")
}
