//! Writes the archives of jobs that have ended, for `perennial history-server`.
//!
//! Only a leader writes: it knows most of a job that has ended while it led. Whether a job has its archive is seen by the file alone, so a
//! leader that comes later writes what the one before has not, and nothing twice.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use perennial_client::{Ask, DispatcherGateway, query};
use perennial_storage::Storage;
use perennial_types::JobId;
use perennial_web::archive::Archive;
use tracing::{info, warn};

/// How often it is looked for jobs that have ended, in what this member has applied. Short beside the time for which the JobManagers of an
/// application outlive its job.
const LOOK: Duration = Duration::from_millis(250);

/// Wait after an archive that could not be written: its directory may be full, or away.
const RETRY: Duration = Duration::from_secs(10);

/// Writes archives for as long as it is let. `routes` are the REST of this JobManager, `dispatcher` is its own.
pub(crate) async fn keep(routes: Router, dispatcher: impl DispatcherGateway, archives: Arc<dyn Storage>) {
    // Jobs that are known to have one, of those that are listed.
    let mut kept = BTreeSet::new();
    loop {
        tokio::time::sleep(LOOK).await;
        let leads = dispatcher.ask(query::Cluster).await.is_ok_and(|status| status.leader == Some(status.from));
        let Ok(listed) = dispatcher.ask(query::AppliedJobs).await else { continue };
        let ended = listed.value.iter().filter(|job| job.status.is_globally_terminal());
        let ended: BTreeSet<JobId> = ended.map(|job| job.job).collect();
        kept.retain(|job| ended.contains(job));
        if !leads || ended.len() == kept.len() {
            continue;
        }
        for job in ended.difference(&kept.clone()) {
            match archive(&routes, &dispatcher, *job, &archives).await {
                Ok(is_new) => {
                    kept.insert(*job);
                    if is_new {
                        info!(%job, "archived");
                    }
                }
                Err(error) => {
                    warn!(%job, error = format!("{error:#}"), "cannot write the job's archive to \
                        jobmanager.archive.fs.dir, retrying");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }
}

/// Writes the archive of a job, unless it is there. Returns whether it was not.
async fn archive(
    routes: &Router,
    dispatcher: &impl DispatcherGateway,
    job: JobId,
    archives: &Arc<dyn Storage>,
) -> anyhow::Result<bool> {
    let (name, there) = (job.to_string(), Arc::clone(archives));
    if perennial_base::spawn_blocking(move || there.list("")).await??.contains(&name) {
        return Ok(false);
    }
    let archive = serde_json::to_vec(&Archive::of_job(routes, dispatcher, job).await?)?;
    let there = Arc::clone(archives);
    perennial_base::spawn_blocking(move || there.put(&name, &mut std::iter::once(archive))).await??;
    Ok(true)
}
