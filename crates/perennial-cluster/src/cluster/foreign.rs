//! JobManagers of another cluster that run at the addresses of this one, as after a machine has booted with an old data directory.

use anyhow::{Context, Result, ensure};
use perennial_base::free_ports;
use serde_json::Value;

use super::{Cluster, ClusterBuilder, START_LIMIT};
use crate::{Process, wait_for};

/// The directory of the other cluster, below that of this one.
const DIRECTORY: &str = "other-cluster";

impl Cluster {
    /// Bootstraps another cluster whose JobManagers have the same names, and kills it. Its data directories stay.
    pub fn create_foreign_data(&self) -> Result<()> {
        let count = self.jobmanager_count();
        let mut builder = ClusterBuilder::new(&self.binary).directory(&self.dir.join(DIRECTORY));
        builder.attended = self.attended;
        let mut other = builder.jobmanagers(count).taskmanagers(0, 1).prepare()?;
        for index in 0..count {
            other.start_jobmanager_with(index, &[&self.foreign_data_option(index)], &[])?;
        }
        wait_for("the JobManagers of another cluster to store its id", START_LIMIT, || {
            other.check_alive()?;
            (0..count).try_for_each(|index| {
                let (_, body) = other.rest_of(index, "/v1/cluster/members")?;
                let view: Value = serde_json::from_str(&body)?;
                ensure!(view.get("cluster").is_some_and(Value::is_string), "{body}");
                Ok(())
            })
        })
    }

    /// Starts a JobManager on [the other cluster's data](Self::create_foreign_data), with the name and RPC address of one that is down.
    /// It has a REST port of its own, so clients do not reach it.
    pub fn start_foreign(&self, index: usize) -> Result<Process> {
        let name = format!("jm-{}", index + 1);
        let rest_port = format!("rest.port={}", free_ports(1)?.first().context("no free ports")?);
        let command = self.jobmanager_command(index, &[&self.foreign_data_option(index), &rest_port])?;
        self.launch(&name, command, &self.dir.join(format!("foreign-{name}.log")))
    }

    fn foreign_data_option(&self, index: usize) -> String {
        let data = self.dir.join(DIRECTORY).join(format!("data-{}", index + 1));
        format!("jobmanager.data-dir={}", data.display())
    }
}
