//! One module per command.

mod autopilot;
mod bad_records;
mod bundle;
mod cancel;
mod completion;
mod config;
mod deploy;
mod deployment;
mod endpoint;
mod exceptions;
mod fetch;
mod health;
mod history;
mod info;
mod jars;
mod job;
mod kept;
mod list;
mod log;
mod maintenance;
mod man;
mod member;
mod new;
mod rescale;
mod retained;
mod run;
mod savepoint;
mod signals;
pub mod sql;
mod status;
mod survey;
mod take;
mod taskmanagers;
mod tls;
mod token;
mod verdict;
mod version;

pub use jars::Jars;
pub use run::restore_settings;
pub use signals::StopSignals;

use std::pin::{Pin, pin};

use perennial_client::LogLevel;
use perennial_types::Configuration;

use crate::args::{
    AutopilotCommand, ClientCommand, ConfigCommand, DebugCommand, EndpointCommand, Global, LogCommand, MemberCommand,
    RaftCommand,
};
use crate::failure::{Exit, Failure};
use crate::{demo, settings};

/// A command behind one type: tokio's code to wait for a future is compiled for each type.
type Running<'a> = Pin<&'a mut dyn Future<Output = Result<Exit, Failure>>>;

/// Carries out a command. `sources` are those of the crates that jobs are compiled from, packed.
pub fn run(command: ClientCommand, global: &Global, sources: &[u8]) -> Result<Exit, Failure> {
    if let ClientCommand::Config { command: ConfigCommand::Check { file } } = &command {
        // Whatever is wrong with the configuration of this process.
        return config::check(file).map(|()| Exit::Done);
    }
    let config = settings::load(global)?;
    match command {
        ClientCommand::Demo(options) => client(&config, demo::run(options, &config)),
        ClientCommand::Run(options) => asking(global, &config, run::run(options, global, &config)),
        ClientCommand::Deploy(options) => asking(global, &config, deploy::run(options, global, &config)),
        ClientCommand::Deployment { command } => asking(global, &config, deployment::run(command, global, &config)),
        ClientCommand::List(options) => asking(global, &config, list::run(options, global, &config)),
        ClientCommand::RunApplication { .. } => Err(run::no_application()),
        ClientCommand::Cancel(options) => asking(global, &config, cancel::run(options, global, &config)),
        ClientCommand::Savepoint { command: Some(command), .. } => {
            client(&config, savepoint::run(command, global, &config))
        }
        ClientCommand::Savepoint { command: None, take } => {
            asking(global, &config, take::savepoint(take, global, &config))
        }
        ClientCommand::Stop(options) => asking(global, &config, take::stop(options, global, &config)),
        ClientCommand::Checkpoint(options) => asking(global, &config, take::checkpoint(options, global, &config)),
        ClientCommand::Rescale(options) => asking(global, &config, rescale::run(options, global, &config)),
        ClientCommand::Exceptions { job, output } => {
            asking(global, &config, exceptions::run(job, output.format, global, &config))
        }
        ClientCommand::Info(options) => client(&config, info::run(options, global, &config)),
        ClientCommand::Job { command } => asking(global, &config, job::run(command, global, &config)),
        ClientCommand::TaskManagers { command } => asking(global, &config, taskmanagers::run(command, global, &config)),
        ClientCommand::Status(options) => asking(global, &config, status::run(options, global, &config)),
        ClientCommand::Health { live } => client(&config, health::run(live, &global.endpoints, &config)),
        ClientCommand::Member { command: MemberCommand::List { output } }
        | ClientCommand::Raft { command: RaftCommand::ListPeers { output } } => {
            client(&config, endpoint::members(output.format, global, &config))
        }
        ClientCommand::Maintenance { command } => asking(global, &config, maintenance::run(command, global, &config)),
        ClientCommand::Member { command } => asking(global, &config, member::run(command, global, &config)),
        ClientCommand::Raft { command: RaftCommand::TransferLeader { to } } => {
            asking(global, &config, member::transfer(to, global, &config))
        }
        ClientCommand::Raft { command: RaftCommand::Autopilot { command: AutopilotCommand::State { output } } } => {
            client(&config, autopilot::state(output.format, global, &config))
        }
        ClientCommand::Raft { command: RaftCommand::History { output } } => {
            asking(global, &config, history::run(output.format, global, &config))
        }
        ClientCommand::Endpoint { command: EndpointCommand::Status { cluster, output } } => {
            client(&config, endpoint::status(cluster, output.format, global, &config))
        }
        ClientCommand::Token { command } => token::run(command, &config),
        ClientCommand::Tls { command } => tls::run(command),
        ClientCommand::Config { command } => config::run(command, &config).map(|()| Exit::Done),
        ClientCommand::Log { command: LogCommand::Level { node, level, lasts } } => {
            asking(global, &config, log::level(node, LogLevel { filter: level, lasts }, global, &config))
        }
        ClientCommand::Log { command: LogCommand::Tail { node, lines, stdout } } => {
            client(&config, log::tail(&node, lines, stdout, global, &config))
        }
        ClientCommand::Debug { command: DebugCommand::Bundle { output } } => {
            asking(global, &config, bundle::run(output, global, &config))
        }
        ClientCommand::New(options) => new::new(&options, sources),
        ClientCommand::Man { directory } => man::write(&directory).map(|()| Exit::Done),
        ClientCommand::Completion { shell } => completion::print(shell).map(|()| Exit::Done),
        ClientCommand::Version { output } => version::show(output.format).map(|()| Exit::Done),
    }
}

/// Runs a command that asks a cluster. When it finds no leader, it says who is there and who is not.
fn asking(
    global: &Global,
    config: &Configuration,
    run: impl Future<Output = Result<Exit, Failure>>,
) -> Result<Exit, Failure> {
    client(config, async {
        let ended = run.await;
        if ended.as_ref().is_err_and(|failure| failure.is_unavailable() || failure.is_denied())
            && let Some(note) = settings::unread_file_note(global, settings::INSTALLED_FILE.as_ref())
        {
            eprintln!("{note}");
        }
        match ended {
            Err(failure) if failure.is_unavailable() => {
                Err(survey::explain(failure, &settings::unchecked_client(global, config)?).await)
            }
            ended => ended,
        }
    })
}

/// Runs a command that may ask a cluster.
pub fn client(config: &Configuration, run: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    settings::client_log(config)?;
    settings::identify_client(config)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(anyhow::Error::from)?;
    let run: Running = pin!(run);
    let ended = runtime.block_on(run);
    runtime.shutdown_background();
    ended
}
