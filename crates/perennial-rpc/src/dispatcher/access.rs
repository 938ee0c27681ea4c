//! Checks the role of each request. JSON requests share their gRPC methods, so the check of the path at the REST port cannot tell them apart.

use perennial_security::Role;
use perennial_types::config::secret::mask_job;
use perennial_types::{JobGraph, PlanRequest};
use tonic::Status;

use super::Query;
use super::request::AnyRequest;

/// Rejects a request that the caller's role does not allow. There is no role on the RPC port, or if the cluster has no tokens.
pub(super) fn authorize(role: Option<Role>, request: &AnyRequest) -> Result<(), Status> {
    let (name, needed) = (request.name(), request.role());
    match role.filter(|role| *role < needed) {
        Some(role) => Err(Status::permission_denied(format!(
            "this token has the role {role}; the request {name} needs the role {needed}"
        ))),
        None => Ok(()),
    }
}

/// Hides the passwords in a job's arguments and options from viewers, as REST and the web UI do for every role.
pub(super) fn redact(role: Option<Role>, plan: &mut PlanRequest, graph: &mut JobGraph) {
    if role == Some(Role::Viewer) {
        mask_job(plan, graph);
    }
}

/// Has no default, so that a new query does not compile without a role.
pub(super) fn needed(query: &Query) -> Role {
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
    use perennial_types::ArtifactDigest;
    use perennial_types::deployment::DeploymentSpec;

    use super::*;
    use crate::dispatcher::{ApplyDeployment, RollBackDeployment};

    /// Every JSON request by its name on the wire, with sample arguments. The others have gRPC methods, whose roles `perennial-web` tests.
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
        ("Apply", "APPLY", Role::Submitter),
        ("Delete", "\"orders\"", Role::Submitter),
        ("RollBack", "ROLL_BACK", Role::Submitter),
        ("Abort", "[\"orders\", 2]", Role::Submitter),
        ("Deployments", "null", Role::Viewer),
        ("TakeOver", "null", Role::Operator),
        ("RetainedSnapshots", "null", Role::Viewer),
        ("Autoscaling", "JOB", Role::Viewer),
        ("Health", "null", Role::Viewer),
        ("TaskManagerVersions", "null", Role::Viewer),
        ("CheckSavepoint", "\"/savepoint\"", Role::Submitter),
        ("PlannerVersion", r#"{"Deployment": APPLY}"#, Role::Submitter),
        ("DropSlots", "[\"orders\", []]", Role::Submitter),
        ("Disks", "null", Role::Viewer),
        ("Lagging", "[null, [3]]", Role::Operator),
        ("ReplicatedBytes", "DIGEST", Role::Submitter),
        (
            "AddSplitArtifact",
            r#"{"digest": DIGEST, "size": 1, "program": DIGEST, "attachments": DIGEST}"#,
            Role::Submitter,
        ),
        ("Outages", "null", Role::Viewer),
        ("RecordSignOuts", "{}", Role::Operator),
        ("IsSignedOut", "[\"ann\", 7]", Role::Operator),
        ("LastContact", "3", Role::Viewer),
        ("MaskedCatalog", "null", Role::Viewer),
        ("Catalog", "null", Role::Submitter),
        ("ChangeCatalog", r#"{"request": JOB, "version": 1, "change": {"Drop": {"database": "a"}}}"#, Role::Submitter),
        ("SqlSession", r#"{"session": JOB, "owner": "a", "action": "Close"}"#, Role::Operator),
    ];

    #[test]
    fn every_query_is_in_the_table() {
        let (_, source) = include_str!("query.rs").split_once("\n    json {\n").unwrap();
        let lines = source.lines().take_while(|line| *line != "    }").map(str::trim);
        let declared = lines.filter(|line| !line.starts_with("//") && line.contains("->"));
        let declared: Vec<&str> = declared.filter_map(|line| line.split(['(', ' ']).next()).collect();
        let listed: Vec<&str> = ROLES.iter().map(|(name, ..)| *name).take(declared.len()).collect();
        assert_eq!(declared, listed, "add the query to ROLES");
    }

    #[test]
    fn a_request_is_allowed_from_its_role_upwards() {
        let (vertices, edges, config) = Default::default();
        let graph =
            JobGraph { name: "job".to_owned(), vertices, edges, structural_hash: 0, config, run_version_max: None };
        let spec = DeploymentSpec::new(ArtifactDigest::from_bytes([1; 32]), PlanRequest::default(), graph);
        let apply = serde_json::to_string(&ApplyDeployment::new("orders", spec)).unwrap();
        let roll_back = serde_json::to_string(&RollBackDeployment::new("orders")).unwrap();
        for (name, arguments, needed) in ROLES {
            let arguments = arguments.replace("JOB", &format!("\"{}\"", "7".repeat(32)));
            let arguments = arguments.replace("DIGEST", &format!("\"{}\"", "7".repeat(64)));
            let arguments = arguments.replace("APPLY", &apply).replace("ROLL_BACK", &roll_back);
            let request = AnyRequest::from_json(name, arguments.as_bytes()).unwrap().unwrap();
            assert_eq!(request.name(), *name);
            for role in [Role::Viewer, Role::Submitter, Role::Operator] {
                assert_eq!(authorize(Some(role), &request).is_ok(), role >= *needed, "{name} as {role}");
            }
            assert!(authorize(None, &request).is_ok(), "{name} without tokens");
        }
    }
}
