//! Restores for executors of older releases: state that they cannot read is rewritten before their tasks are deployed.

use std::io::{self, ErrorKind};
use std::path::Path;

use perennial_base::spawn_blocking;
use perennial_rpc::executor::Hello;
use perennial_rpc::taskmanager::Deploy;
use perennial_state::{Downgrade, DowngradeError, LegacyFormat, Places, StateFileError};
use perennial_types::{
    ClusterId, DecodeError, ExecutionAttemptId, JobId, KeyGroupRange, OperatorRestore, VertexId, error_chain,
};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{Courier, LazyRuns, names, remove};
use crate::executor::ExecutorFiles;

/// The directory with the rewritten files of a checkpoint is named by this prefix and the checkpoint's number.
pub(super) const DIRECTORY_PREFIX: &str = "downgraded-";

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("cannot read the options of the job's process")]
    Options(#[source] io::Error),
    #[error("the deployment has no valid parallelism for vertex {0}")]
    NoParallelism(VertexId),
    #[error("cannot convert the transactions of a file sink")]
    Transactions(#[source] DecodeError),
    #[error(transparent)]
    State(#[from] DowngradeError),
}

/// What an executor can read, unless it reads all state. Releases up to 0.1.3 all report the version 0.1.0, so their other
/// capabilities identify them: heartbeats came with layouts, the relay with runs, and compact deployments with paged windows and joins.
pub(crate) fn legacy_format(hello: &Hello) -> Option<LegacyFormat> {
    match (hello.reads_compact_deploy, hello.uses_relay) {
        (true, _) => None,
        (false, true) => Some(LegacyFormat::WithoutRecordPages),
        (false, false) if hello.beats => Some(LegacyFormat::Plain),
        (false, false) => Some(LegacyFormat::WithoutLayouts),
    }
}

impl Courier {
    /// Replaces the state that an executor cannot read. Follows [`bring_in`](Self::bring_in). Dropping the future stops the work.
    pub(crate) async fn downgrade(
        &self,
        job: JobId,
        cluster: ClusterId,
        mut deploy: Deploy,
        (format, executor): (LegacyFormat, ExecutorFiles),
        jobmanagers: Vec<String>,
    ) -> Result<Deploy, String> {
        let (places, deploy, is_needed) = run_blocking(move || {
            let places = executor.places().map_err(Failure::Options)?;
            let mut is_needed = false;
            let restores = deploy.tasks.iter_mut().flat_map(|task| &mut task.restore);
            for operator in restores.flat_map(|restore| &mut restore.operators) {
                format.downgrade_transactions(operator).map_err(Failure::Transactions)?;
                is_needed = is_needed || needs_downgrade(format, &places, operator)?;
            }
            Ok((places, deploy, is_needed))
        })
        .await?;
        if !is_needed {
            return Ok(deploy);
        }
        // Downloads the runs that were left to the executor.
        let deploy = self.bring_in(job, cluster, deploy, LazyRuns::None, jobmanagers).await?;
        let (directory, cancel) = (self.dir.join(job.to_string()), CancellationToken::new());
        let _cancel_on_drop = cancel.clone().drop_guard();
        let deploy = run_blocking(move || rewrite(deploy, format, &places, &directory, &cancel)).await?;
        info!(%job, ?format, "converted the restored state for a job that was built with an older release");
        Ok(deploy)
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(work).await.map_err(|panic| panic.to_string())?.map_err(|error| {
        format!("cannot prepare the state for a job that was built with an older release: {}", error_chain(&error))
    })
}

/// Missing and damaged files are left to the executor, which reports them as for any restore. So is a storage that this build lacks.
fn needs_downgrade(format: LegacyFormat, places: &Places, operator: &OperatorRestore) -> Result<bool, DowngradeError> {
    match format.needs_downgrade(places, operator) {
        Err(StateFileError::Damaged { .. } | StateFileError::Version { .. }) => Ok(false),
        Err(StateFileError::Read(error))
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof | ErrorKind::Unsupported) =>
        {
            Ok(false)
        }
        result => Ok(result?),
    }
}

/// Rewrites the state of each operator that needs it, below the directory of the job. Blocks.
pub(super) fn rewrite(
    mut deploy: Deploy,
    format: LegacyFormat,
    places: &Places,
    job_directory: &Path,
    cancel: &CancellationToken,
) -> Result<Deploy, Failure> {
    for task in &mut deploy.tasks {
        let Some(restore) = &mut task.restore else { continue };
        let ExecutionAttemptId { vertex, subtask, attempt } = task.attempt;
        let shape = deploy.vertices.iter().find(|shape| shape.vertex == vertex && subtask < shape.parallelism);
        let shape = shape.ok_or(Failure::NoParallelism(vertex))?;
        let groups = KeyGroupRange::of_subtask(subtask, shape.max_parallelism, shape.parallelism);
        let attempts = job_directory.join(format!("{DIRECTORY_PREFIX}{}/{vertex}-{subtask}", restore.checkpoint));
        // A job that keeps restarting from one checkpoint must not fill the disk.
        for earlier in names(&attempts).into_iter().filter(|name| name.parse().is_ok_and(|it: u32| it < attempt)) {
            remove(&attempts.join(earlier));
        }
        let directory = attempts.join(attempt.to_string());
        for operator in &mut restore.operators {
            if needs_downgrade(format, places, operator)? {
                operator.keyed =
                    Downgrade::new(places, operator, groups, &directory, &|| cancel.is_cancelled()).run()?;
            }
        }
    }
    Ok(deploy)
}
