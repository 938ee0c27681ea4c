//! A cluster that a program or a person controls: pods, or a cluster that already runs.
//!
//! A driver is called as `DRIVER kill|stop|start|pause|resume jobmanager|taskmanager|machine|executor NAME`. The built-in driver also
//! knows `check`, `up` and `down`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use perennial_base::free_ports;
use perennial_commands::args::ChaosBackend;

use super::{Act, Kind, Node, word};
use crate::console;
use crate::scenario::Setup;
use crate::shell::Program;

/// Time for a driver to start a cluster, or to carry out an act.
const LIMIT: Duration = Duration::from_secs(300);

/// The manifests of `deploy/kubernetes`, so that scenarios try what users deploy.
macro_rules! manifests {
    ($($path:literal),*) => { [$(($path, include_str!(concat!("../../../deploy/kubernetes/", $path)))),*] };
}
const MANIFESTS: [(&str, &str); 6] = manifests!(
    "ha/kustomization.yaml",
    "ha/options.yaml",
    "session/jobmanager.yaml",
    "session/kustomization.yaml",
    "session/options.yaml",
    "session/taskmanager.yaml"
);

/// A built-in driver.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Script(&'static str);

impl Script {
    pub(crate) fn of(backend: ChaosBackend) -> Option<Self> {
        match backend {
            ChaosBackend::Proc | ChaosBackend::Compose => None,
            ChaosBackend::Kubernetes => Some(Self(include_str!("../../drivers/kubernetes"))),
        }
    }

    fn command(self) -> Command {
        let mut command = Command::new("bash");
        command.args(["-c", self.0, "driver"]);
        command
    }

    /// Fails with what this machine lacks.
    pub(crate) fn check(self) -> Result<()> {
        Program::start(self.command().arg("check"))?.wait(LIMIT, console::is_interrupted).map(drop)
    }
}

pub(crate) struct Driver {
    pub(crate) endpoints: Vec<String>,
    /// A host in the network of the tasks.
    pub(crate) host: String,
    who: Who,
}

enum Who {
    /// `up` may have left programs behind that forward ports.
    Script {
        script: Script,
        directory: PathBuf,
        environment: Vec<(&'static str, String)>,
        up: Option<Program>,
    },
    Program(PathBuf),
    Person,
}

impl Driver {
    /// Starts a cluster. Dropped, the driver removes it and leaves its logs in `directory`.
    pub(crate) fn up(script: Script, setup: &Setup, directory: &Path) -> Result<Self> {
        for (path, text) in MANIFESTS {
            let path = directory.join("manifests").join(path);
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            fs::write(path, text)?;
        }
        let ports: Vec<String> = free_ports(setup.jobmanagers.into())?.iter().map(u16::to_string).collect();
        let name = directory.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let options = setup.process_options().into_iter().map(|(key, value)| format!("{key}: {value}"));
        let environment = vec![
            ("NAME", name),
            ("PORTS", ports.join(" ")),
            ("TASKMANAGERS", setup.taskmanagers.to_string()),
            ("OPTIONS", Vec::from_iter(options).join("\n")),
        ];
        let endpoints = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let who = Who::Script { script, directory: directory.to_owned(), environment, up: None };
        let mut driver = Self { endpoints, host: String::new(), who };
        let mut program = driver.start(&["up"])?;
        let said = program.wait(LIMIT, console::is_interrupted).context("the cluster does not start")?;
        said.lines().next_back().unwrap_or_default().clone_into(&mut driver.host);
        if let Who::Script { up, .. } = &mut driver.who {
            *up = Some(program);
        }
        Ok(driver)
    }

    /// A cluster that already runs.
    pub(crate) fn given(endpoints: &[String], program: Option<PathBuf>) -> Self {
        let first = endpoints.first().map_or("", |first| first.split_once("://").map_or(first, |(_, rest)| rest));
        let first = first.split('/').next().unwrap_or_default();
        let host = first.rsplit_once(':').map_or(first, |(host, _)| host).trim_matches(['[', ']']).to_owned();
        Self { endpoints: endpoints.to_vec(), host, who: program.map_or(Who::Person, Who::Program) }
    }

    /// Whether the cluster outlives the run.
    pub(crate) fn is_given(&self) -> bool {
        !matches!(self.who, Who::Script { .. })
    }

    pub(super) fn act(&self, act: Act, node: &Node) -> Result<()> {
        if (act, node.kind) == (Act::Start, Kind::Executor) {
            return Ok(());
        }
        if matches!(self.who, Who::Person) {
            let how = match act {
                Act::Kill => " (SIGKILL)",
                Act::Stop => " (SIGTERM)",
                Act::Pause => " (SIGSTOP)",
                Act::Resume => " (SIGCONT)",
                Act::Start => "",
            };
            return console::ask(&format!("{act:?} {node}{how}, then press Enter.")).map(drop);
        }
        // Ctrl-C does not cut an act short: the run has to know what is left to heal.
        let mut program = self.start(&[&word(act), &word(node.kind), &node.name])?;
        let done = program.wait(LIMIT, || false);
        // A process that the driver has started belongs to the cluster.
        program.is_released = done.is_ok();
        done.map(drop).with_context(|| format!("the fault injection script cannot {} {node}", word(act)))
    }

    fn start(&self, args: &[&str]) -> Result<Program> {
        match &self.who {
            Who::Script { script, directory, environment, .. } => {
                Program::start(script.command().args(args).current_dir(directory).envs(environment.iter().cloned()))
            }
            Who::Program(program) => Program::start(Command::new(program).args(args)),
            Who::Person => anyhow::bail!("no --driver script was given"),
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if !self.is_given()
            && let Err(error) = self.start(&["down"]).and_then(|mut down| down.wait(LIMIT, || false))
        {
            eprintln!("cannot remove the cluster: {error:#}");
        }
    }
}
