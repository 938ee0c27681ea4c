//! `exec`: runs the job's subtasks for a TaskManager.

use std::path::Path;

use perennial_rpc::executor::ExecutorSpec;

use super::{RoleError, lay_files, log, read_json};
use crate::JobRegistry;

/// Rebuilds the job and serves its TaskManager until it is told to stop.
pub(super) fn exec(registry: &JobRegistry, spec: &Path) -> Result<(), RoleError> {
    let files = lay_files(spec)?;
    let spec: ExecutorSpec = read_json(spec, "a valid startup file for the job's process")?;
    log::to_output(&spec.config);
    let job = registry.build(&spec.request, Some(files))?.executable().map_err(RoleError::Job)?;
    let (built, planned) = (job.graph.structural_hash, spec.structural_hash);
    if built != planned {
        return Err(RoleError::OtherJob { built, planned });
    }
    perennial_runtime::executor::run(&spec, &job).map_err(RoleError::Executor)
}
