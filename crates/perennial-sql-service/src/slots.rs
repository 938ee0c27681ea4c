//! The child process that reaches the replication slots of a SQL job for the leader, which neither plans scripts nor connects to databases.
//!
//! It reads the job's request, the path of its artifact and the slots to drop, and writes a result with all its slots, both as JSON.

use std::io::{stdin, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use perennial_sql::connect::replication_slots;
use perennial_types::{PlanRequest, ReplicationSlot, error_chain};

/// The only argument of the process.
pub const ROLE: &str = "inspect-replication-slots";

/// The `main` of the process.
pub fn run() -> ExitCode {
    let answer = |(job, artifact, dropped): (PlanRequest, PathBuf, Vec<ReplicationSlot>)| {
        let slots = replication_slots(&job, &artifact, &dropped).map_err(|error| error_chain(&*error));
        serde_json::to_writer(stdout().lock(), &slots)
    };
    if serde_json::from_reader(stdin().lock()).and_then(answer).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
