//! `exec`: runs the job's subtasks for a TaskManager.

use std::path::Path;

use perennial_rpc::executor::ExecutorSpec;
use perennial_types::config::options::PIPELINE_SQL_QUERY_TIME;

use super::{RoleError, extract_files, log, read_json};
use crate::JobRegistry;

/// Rebuilds the job and serves its TaskManager until it is told to stop.
pub(super) fn exec(registry: &JobRegistry, spec: &Path) -> Result<(), RoleError> {
    let files = extract_files(spec)?;
    let spec: ExecutorSpec = read_json(spec, "a valid startup file for the job's process")?;
    log::to_output(&spec.config);
    // The job has read the clock when it was planned, and every executor needs that time.
    let mut request = spec.request.clone();
    request
        .config
        .extend(spec.config.get_key_value(PIPELINE_SQL_QUERY_TIME.key).map(|(key, time)| (key.clone(), time.clone())));
    let job = registry.build(&request, Some(files))?.executable().map_err(RoleError::Job)?;
    let (built, planned) = (job.graph.structural_hash, spec.structural_hash);
    if built != planned {
        return Err(RoleError::OtherJob { built, planned });
    }
    perennial_runtime::executor::run(&spec, &job).map_err(RoleError::Executor)
}
