//! `perennial savepoint list`: the checkpoints and savepoints that occupy storage.

use perennial_client::query::{RetainedSnapshot, SnapshotOwner};
use perennial_client::{Client, DispatcherGateway};
use perennial_types::WarningKind;

use crate::args::Format;
use crate::failure::{Exit, Failure};
use crate::output;

pub(super) async fn list(client: &Client, format: Format) -> Result<Exit, Failure> {
    let retained = client.retained_snapshots().await?;
    retained
        .problems
        .iter()
        .for_each(|problem| WarningKind::Unavailable.warning(format!("the list may be incomplete: {problem}")).print());
    let locations = retained.snapshots.iter().map(|snapshot| &snapshot.location);
    let json = serde_json::json!({ "snapshots": retained.snapshots, "problems": retained.problems });
    output::show(format, locations, &json, || {
        output::table(["LOCATION", "KIND", "JOB", "TIME (UTC)", "SIZE", "OWNER"], retained.snapshots.iter().map(row))
    })?;
    Ok(Exit::Done)
}

fn row(snapshot: &RetainedSnapshot) -> [String; 6] {
    let owner = match &snapshot.owner {
        SnapshotOwner::Job => "running job".to_owned(),
        SnapshotOwner::Deployment(name) => format!("deployment {name}"),
        _ => "user".to_owned(),
    };
    [
        snapshot.location.clone(),
        if snapshot.is_savepoint { "savepoint" } else { "checkpoint" }.to_owned(),
        snapshot.job_name.clone().unwrap_or_else(|| snapshot.job.to_string()),
        output::date(snapshot.at_ms),
        output::size(snapshot.bytes),
        owner,
    ]
}
