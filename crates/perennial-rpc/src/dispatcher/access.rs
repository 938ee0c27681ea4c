//! The role that each query needs. Queries share one gRPC method, so the check of the path at the REST port cannot tell them apart.

use perennial_security::Role;
use perennial_types::config::shown;
use perennial_types::{JobGraph, PlanRequest};
use tonic::Status;

use super::Query;

/// Rejects a query that the caller's role does not allow. There is no role on the RPC port, or if the cluster has no tokens.
pub(super) fn authorize(role: Option<Role>, name: &str, query: &Query) -> Result<(), Status> {
    let needed = needed(query);
    match role.filter(|role| *role < needed) {
        Some(role) => Err(Status::permission_denied(format!(
            "this token has the role {role}; the query {name} needs the role {needed}"
        ))),
        None => Ok(()),
    }
}

/// Hides the values of a job's secret options from viewers, as REST and the web UI do for every role.
pub(super) fn redact(role: Option<Role>, plan: &mut PlanRequest, graph: &mut JobGraph) {
    if role == Some(Role::Viewer) {
        for (key, value) in plan.config.iter_mut().chain(&mut graph.config) {
            *value = shown(key, value).into_owned();
        }
    }
}

/// Has no default, so that a new query does not compile without a role.
fn needed(query: &Query) -> Role {
    match query {
        // Small state files are stored inline in the metadata.
        Query::Metadata(_) => Role::Submitter,
        Query::Jobs(_)
        | Query::Job(_)
        | Query::Exceptions(_)
        | Query::Checkpoints(_)
        | Query::Snapshot(_)
        | Query::TaskManagers(_)
        | Query::Inspect(_)
        | Query::AppliedJobs(_)
        | Query::AppliedJob(_)
        | Query::Cluster(_)
        | Query::Leaderships(_)
        | Query::KeptCheckpoints(_)
        | Query::Overview(_)
        | Query::Explain(_)
        | Query::Activity(_)
        | Query::Tasks(_)
        | Query::History(_)
        | Query::Stored(_)
        | Query::Leaders(_) => Role::Viewer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every query that `GetAnswer` carries, with sample arguments. The others have gRPC methods, whose roles `perennial-web` tests.
    const ROLES: &[(&str, &str, Role)] = &[
        ("KeptCheckpoints", "JOB", Role::Viewer),
        ("Metadata", "\"cluster:/savepoint\"", Role::Submitter),
        ("Overview", "[JOB, null]", Role::Viewer),
        ("Explain", "JOB", Role::Viewer),
        ("Activity", "null", Role::Viewer),
        ("Tasks", "\"tm-1\"", Role::Viewer),
        ("History", "[JOB, null]", Role::Viewer),
        ("Stored", "null", Role::Viewer),
        ("Leaders", "JOB", Role::Viewer),
    ];

    #[test]
    fn every_query_is_in_the_table() {
        let (_, source) = include_str!("query.rs").split_once("\n    json {\n").unwrap();
        let lines = source.lines().take_while(|line| *line != "    }").map(str::trim);
        let declared = lines.filter(|line| !line.starts_with("//") && line.contains("->"));
        let mut declared: Vec<&str> = declared.filter_map(|line| line.split(['(', ' ']).next()).collect();
        let mut listed: Vec<&str> = ROLES.iter().map(|(name, ..)| *name).collect();
        declared.sort_unstable();
        listed.sort_unstable();
        assert_eq!(declared, listed, "add the query to ROLES");
    }

    #[test]
    fn a_query_is_allowed_from_its_role_upwards() {
        for (name, arguments, needed) in ROLES {
            let arguments = arguments.replace("JOB", &format!("\"{}\"", "7".repeat(32)));
            let query = Query::from_json(name, arguments.as_bytes()).unwrap();
            for role in [Role::Viewer, Role::Submitter, Role::Operator] {
                assert_eq!(authorize(Some(role), name, &query).is_ok(), role >= *needed, "{name} as {role}");
            }
            assert!(authorize(None, name, &query).is_ok(), "{name} without tokens");
        }
    }
}
