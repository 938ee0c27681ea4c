//! `plan`: from a request to a JobGraph.

use std::path::Path;

use perennial_types::PlanRequest;

use super::{RoleError, extract_files, read_json};
use crate::JobRegistry;

/// Runs the builder and writes the JobGraph. No source is opened.
pub(super) fn plan(registry: &JobRegistry, request: &Path, output: &Path) -> Result<(), RoleError> {
    let files = extract_files(request)?;
    let request: PlanRequest = read_json(request, "a valid request to build the job graph")?;
    let env = registry.build(&request, Some(files))?;
    let graph = env.job_graph().map_err(RoleError::Job)?;
    env.run_submission_checks(&graph).map_err(RoleError::Job)?;
    let json = serde_json::to_vec(&graph).map_err(|source| RoleError::Malformed {
        path: output.to_owned(),
        what: "JSON",
        source,
    })?;
    std::fs::write(output, json).map_err(|source| RoleError::File { path: output.to_owned(), done: "written", source })
}
