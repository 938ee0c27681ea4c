//! The processes of a cluster.

mod allocator;
mod archivist;
mod certificate;
mod history_server;
mod jobmanager;
mod listener;
mod migrate;
mod open_files;
mod probes;
mod reporter;
mod service;
mod standalone_job;
mod taskmanager;

use std::net::ToSocketAddrs;
use std::pin::{Pin, pin};

use anyhow::Context;
use perennial_base::telemetry;
use perennial_cluster::PARENT_VARIABLE;
use perennial_commands::args::{Global, Process};
use perennial_commands::bind::{self, Port};
use perennial_commands::{Exit, Failure, settings};
use perennial_rpc::transport;
use perennial_security::Usage;
use perennial_types::Configuration;
use perennial_types::config::options;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

/// Threads that run the tasks of a JobManager or TaskManager. They wait for the network most of the time; what blocks
/// runs on threads of its own.
const SERVER_THREADS: usize = 2;

/// Runs a process to its end.
pub(crate) fn run(process: Process, global: &Global) -> Result<Exit, Failure> {
    allocator::map_large_blocks();
    allocator::purge_immediately();
    if let Process::JobManager(arguments) = &process
        && let Some(word) = arguments.unknown_word(|host| (host, 0).to_socket_addrs().is_ok())
    {
        let error = anyhow::anyhow!("unexpected argument `{word}`: no host has this name");
        return Err(Failure::new(Exit::Usage, error).hint("use --host for a name that does not resolve yet"));
    }
    let mut global = global.clone();
    global.options.extend(process.options());
    let config = &settings::load(&global)?;
    // Bind addresses are decided first, so that a process that is refused has written nothing.
    match process {
        Process::JobManager(_) => {
            let hosts = &jobmanager::Hosts::new(config)?;
            serve("jobmanager", config, jobmanager::usages(config), pin!(jobmanager::run(config, hosts, None)))
        }
        Process::StandaloneJob(options) => {
            let hosts = &jobmanager::Hosts::new(config)?;
            serve("jobmanager", config, jobmanager::usages(config), pin!(standalone_job::run(options, config, hosts)))
        }
        Process::TaskManager => {
            let hosts = &taskmanager::Hosts::new(config)?;
            serve("taskmanager", config, taskmanager::usages(config), pin!(taskmanager::run(config, hosts)))
        }
        Process::HistoryServer => {
            let [host] = &bind::hosts(config, [Port::History])?;
            serve("history-server", config, &[], pin!(history_server::run(config, host)))
        }
    }
}

/// `run` is behind one type: tokio's code to wait for a future is compiled for each type.
fn serve(
    role: &str,
    config: &Configuration,
    usages: &[Usage],
    run: Pin<&mut dyn Future<Output = Result<Exit, Failure>>>,
) -> Result<Exit, Failure> {
    settings::log(role, config)?;
    settings::identify_server(config, usages)?;
    transport::set_heartbeat_timeout(config.get(&options::HEARTBEAT_TIMEOUT));
    open_files::raise_limit();
    end_with_parent()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(SERVER_THREADS)
        .thread_name("perennial")
        .enable_all()
        .build()
        .map_err(anyhow::Error::from)?;
    let ended = runtime.block_on(async {
        // It ends with the runtime.
        perennial_base::spawn(certificate::watch());
        run.await
    });
    // Whatever still blocks on a disk or a name server does not keep the process from ending.
    runtime.shutdown_background();
    telemetry::flush();
    ended
}

/// Has this process stopped as by SIGTERM when the one that started it ends, if that is wanted.
fn end_with_parent() -> anyhow::Result<()> {
    let Some(parent) = std::env::var(PARENT_VARIABLE).ok().and_then(|pid| pid.parse().ok()).and_then(Pid::from_raw)
    else {
        return Ok(());
    };
    set_parent_process_death_signal(Some(Signal::TERM)).context("cannot monitor the parent process")?;
    // It may have ended before it could be followed.
    anyhow::ensure!(getppid() == Some(parent), "the parent process {} has exited", parent.as_raw_nonzero());
    Ok(())
}
