//! The child process that reaches the replication slots of a SQL job for the leader, which neither plans scripts nor connects to databases.
//!
//! It reads the job's request and the slots to drop, and writes a result with all its slots, both as JSON.

use std::io::{stdin, stdout};
use std::process::ExitCode;

use perennial_sql::connect::replication_slots;
use perennial_types::{PlanRequest, ReplicationSlot, error_chain};

/// The only argument of the process.
pub(crate) const ROLE: &str = "inspect-replication-slots";

pub(crate) fn run() -> ExitCode {
    let answered =
        serde_json::from_reader(stdin().lock()).and_then(|(job, dropped): (PlanRequest, Vec<ReplicationSlot>)| {
            serde_json::to_writer(
                stdout().lock(),
                &replication_slots(&job, &dropped).map_err(|error| error_chain(&*error)),
            )
        });
    if answered.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
