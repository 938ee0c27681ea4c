//! Link probes: the leader has TaskManagers test whether they reach each other.

use perennial_types::{Incarnation, TaskManagerId};

use super::wire::raw;
use crate::wire::{WireError, id, pb};

/// Where other TaskManagers test whether they reach this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbePort {
    /// A port on the TaskManager's host.
    pub port: u16,
    /// Whether it is the first fixed data port, which belongs to executors. Otherwise the TaskManager answers with its incarnation.
    pub is_data_port: bool,
}

/// Asks a TaskManager to connect to another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkProbe {
    /// The target.
    pub taskmanager: TaskManagerId,
    /// The target's probe port, `host:port`.
    pub address: String,
    /// The expected answer; `None` for a data port.
    pub incarnation: Option<Incarnation>,
}

/// The outcome of a [`LinkProbe`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkProbeResult {
    /// The target.
    pub taskmanager: TaskManagerId,
    /// The address that was probed.
    pub address: String,
    /// Why the target was not reached.
    pub error: Option<String>,
}

impl From<ProbePort> for pb::ProbePort {
    fn from(ProbePort { port, is_data_port }: ProbePort) -> Self {
        Self { port: port.into(), is_data_port }
    }
}

impl TryFrom<pb::ProbePort> for ProbePort {
    type Error = WireError;

    fn try_from(pb::ProbePort { port, is_data_port }: pb::ProbePort) -> Result<Self, WireError> {
        let invalid = |_| WireError::invalid("register.probe_port", format_args!("{port} is not a valid port"));
        Ok(Self { port: u16::try_from(port).map_err(invalid)?, is_data_port })
    }
}

impl From<LinkProbe> for pb::LinkProbe {
    fn from(LinkProbe { taskmanager, address, incarnation }: LinkProbe) -> Self {
        Self { taskmanager: taskmanager.0, address, incarnation: incarnation.map(|expected| raw(expected.as_bytes())) }
    }
}

impl TryFrom<pb::LinkProbe> for LinkProbe {
    type Error = WireError;

    fn try_from(pb::LinkProbe { taskmanager, address, incarnation }: pb::LinkProbe) -> Result<Self, WireError> {
        let incarnation = incarnation.map(|bytes| id(&bytes, "probe.incarnation")).transpose()?;
        Ok(Self { taskmanager: TaskManagerId(taskmanager), address, incarnation })
    }
}

impl From<LinkProbeResult> for pb::LinkProbeResult {
    fn from(LinkProbeResult { taskmanager, address, error }: LinkProbeResult) -> Self {
        Self { taskmanager: taskmanager.0, address, error }
    }
}

impl From<pb::LinkProbeResult> for LinkProbeResult {
    fn from(pb::LinkProbeResult { taskmanager, address, error }: pb::LinkProbeResult) -> Self {
        Self { taskmanager: TaskManagerId(taskmanager), address, error }
    }
}
