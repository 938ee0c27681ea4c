//! `perennial recover quorum`.

use perennial_commands::args::RecoverCommand;
use perennial_commands::{Exit, Failure, output};
use perennial_meta::RecoverMode;

use super::snapshot::{member, offline};

pub(crate) async fn run(command: RecoverCommand) -> Result<Exit, Failure> {
    let RecoverCommand::Quorum { data_dir, i_accept_data_loss } = command;
    let mode = if i_accept_data_loss { RecoverMode::AcceptDataLoss } else { RecoverMode::DryRun };
    let found = perennial_meta::recover_quorum(&data_dir, mode).await.map_err(offline)?;
    let members: Vec<String> = found.members.iter().map(member).collect();
    output::line(format_args!(
        "this JobManager  {}\ncluster          {}\nRaft term        {}\nlast log entry   {}\ncommitted up to  {} (as \
         known to this JobManager)\nRaft members     {}\n",
        member(&found.this),
        found.cluster.map_or_else(|| "not bootstrapped".to_owned(), |cluster| cluster.to_string()),
        found.term,
        found.last,
        found.committed,
        members.join(", ")
    ))?;
    let others = found.members.iter().filter(|other| other.id != found.this.id);
    let others: Vec<&str> = others.map(|other| other.name.as_str()).collect();
    let mut plan = format!(
        "{} {} the only member of the JobManager Raft group (Raft term {}); the cluster keeps its id, so running jobs \
         continue without a restart\ndata loss: any changes that the other members committed after Raft log entry {}",
        found.this.name,
        if i_accept_data_loss { "is now" } else { "would become" },
        found.new_term,
        found.last,
    );
    if found.committed < found.last {
        plan +=
            &format!("\nRaft log entries after {} count as committed, even if no quorum stored them", found.committed);
    }
    plan += &format!(
        "\ndelete the data directories of {} before adding them again with perennial member add NAME=HOST:PORT",
        if others.is_empty() { "the other JobManagers".to_owned() } else { others.join(", ") }
    );
    output::line(plan)?;
    if !i_accept_data_loss {
        output::line("\nnothing was changed; to proceed, add --i-accept-data-loss")?;
    }
    Ok(Exit::Done)
}
