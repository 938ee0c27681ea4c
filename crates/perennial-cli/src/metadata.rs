//! Commands that read and write the files of the metadata.

mod backup;
mod recover;
mod snapshot;

use perennial_commands::args::{Global, MetadataCommand};
use perennial_commands::{Exit, Failure, client, settings};

/// Carries out a command.
pub(crate) fn run(command: MetadataCommand, global: &Global) -> Result<Exit, Failure> {
    let config = settings::load(global)?;
    match command {
        MetadataCommand::Backup { command } => client(&config, backup::run(command, global, &config)),
        MetadataCommand::Snapshot { command } => client(&config, snapshot::run(command, global, &config)),
        MetadataCommand::Recover { command } => client(&config, recover::run(command)),
    }
}
