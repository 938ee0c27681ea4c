//! Where the cluster of a run is, and how its processes are reached.

mod compose;
mod driver;
mod processes;

use std::fmt;

use anyhow::{Context, Result};

pub(crate) use self::compose::{Compose, relay};
pub(crate) use self::driver::{Driver, Script};
pub(crate) use self::processes::Processes;
use crate::evidence::Stop;

/// Something that a fault can hit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) kind: Kind,
    /// The name that the cluster has for the JobManager or TaskManager.
    pub(crate) name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    JobManager,
    /// Its process alone.
    TaskManager,
    /// A TaskManager with its executors.
    Machine,
    /// The executors of a TaskManager.
    Executor,
}

/// What every backend can do to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    Kill,
    Stop,
    Start,
    Pause,
    Resume,
}

pub(crate) enum Backend {
    Processes(Box<Processes>),
    Compose(Compose),
    Driver(Driver),
}

impl Backend {
    /// REST addresses of the JobManagers.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        match self {
            Self::Processes(processes) => processes.cluster.endpoints().split(',').map(str::to_owned).collect(),
            Self::Compose(compose) => compose.endpoints(),
            Self::Driver(driver) => driver.endpoints.clone(),
        }
    }

    pub(crate) fn act(&mut self, act: Act, node: &Node) -> Result<(), Stop> {
        match self {
            Self::Processes(processes) => processes.act(act, node),
            Self::Compose(compose) => Ok(compose.act(act, std::slice::from_ref(node))?),
            Self::Driver(driver) => Ok(driver.act(act, node)?),
        }
    }

    /// The JobManager that reaches this point for the n-th time aborts.
    pub(crate) fn arm(&mut self, point: &str, nth: u64) -> Result<()> {
        match self {
            Self::Compose(compose) => compose.arm(point, nth),
            _ => self.processes()?.arm(point, nth),
        }
    }

    /// For faults that only processes of this machine can have. A scenario with such faults is skipped elsewhere.
    pub(crate) fn processes(&mut self) -> Result<&mut Processes> {
        let processes = if let Self::Processes(processes) = self { Some(&mut **processes) } else { None };
        processes.context("this step needs --backend proc, which runs the cluster as local processes")
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::JobManager | Kind::TaskManager => f.write_str(&self.name),
            Kind::Machine => write!(f, "the machine of {}", self.name),
            Kind::Executor => write!(f, "the executor process on {}", self.name),
        }
    }
}

/// The word for it in scenarios and for drivers.
pub(crate) fn word(of: impl fmt::Debug) -> String {
    format!("{of:?}").to_lowercase()
}
