//! The processes of the demonstration, by the names that it shows.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use perennial_client::{Ask, Client, ClusterStatus, query};
use perennial_cluster::ClusterBuilder;

use crate::failure::{Exit, Failure};
use crate::output;

/// Slots of each TaskManager: the job takes one, and there is room for another.
const SLOTS: u32 = 2;

/// How long the cluster may take to be ready.
const READY_LIMIT: Duration = Duration::from_secs(30);

/// How often it is asked whether it is.
const READY_POLL: Duration = Duration::from_millis(20);

/// Lines of each log that are shown after a failure.
const LOG_LINES: usize = 5;

/// Real processes. Dropped, it ends them all.
pub(crate) struct Cluster {
    processes: perennial_cluster::Cluster,
    /// Processes of whose end the user knows.
    told: BTreeSet<String>,
}

impl Cluster {
    /// Starts all processes, each with a directory below `dir`. Those already started end if one cannot be.
    pub(crate) fn start(dir: &Path, jobmanagers: u16, taskmanagers: u16) -> Result<Self, Failure> {
        let program = std::env::current_exe().context("cannot find the path of this executable")?;
        let builder = ClusterBuilder::new(program).directory(dir).attended();
        let mut processes =
            builder.jobmanagers(jobmanagers.into()).taskmanagers(taskmanagers.into(), SLOTS).prepare()?;
        processes.start_all()?;
        Ok(Self { processes, told: BTreeSet::new() })
    }

    /// Number of processes that were started.
    pub(crate) fn process_count(&self) -> usize {
        self.processes.processes().count()
    }

    /// Name and REST address of each JobManager.
    fn jobmanagers(&self) -> impl Iterator<Item = (String, String)> {
        let named = |index| Some((format!("jm-{}", index + 1), self.processes.rest_address(index).ok()?));
        (0..self.processes.jobmanager_count()).filter_map(named)
    }

    fn index(&self, name: &str) -> Result<usize, Failure> {
        let index = self.jobmanagers().position(|(known, _)| known == name);
        Ok(index.with_context(|| format!("there is no JobManager {name}"))?)
    }

    /// REST addresses of the JobManagers.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.jobmanagers().map(|(_, rest)| rest).collect()
    }

    /// Number of TaskManagers.
    pub(crate) fn taskmanager_count(&self) -> usize {
        self.processes.taskmanager_count()
    }

    /// REST addresses of the JobManagers but one.
    pub(crate) fn endpoints_without(&self, name: &str) -> Vec<String> {
        self.jobmanagers().filter(|(known, _)| known != name).map(|(_, rest)| rest).collect()
    }

    /// REST address of a JobManager.
    pub(crate) fn endpoint(&self, name: &str) -> Result<String, Failure> {
        Ok(self.processes.rest_address(self.index(name)?)?)
    }

    /// Kills a JobManager with SIGKILL and gives its pid. It is gone when this returns.
    pub(crate) fn kill(&mut self, name: &str) -> Result<u32, Failure> {
        // This end is no news.
        self.told.insert(name.to_owned());
        let process = self.processes.jobmanager(self.index(name)?)?;
        process.kill()?;
        Ok(process.pid())
    }

    /// Starts a JobManager again that was killed, with its data.
    pub(crate) fn start_again(&mut self, name: &str) -> Result<(), Failure> {
        self.told.remove(name);
        Ok(self.processes.start_jobmanager(self.index(name)?)?)
    }

    /// Pids of all executors.
    pub(crate) fn executors(&self) -> Vec<u32> {
        self.processes.executors()
    }

    /// REST address of a JobManager that does not lead, and so outlives the next kill; else of the first.
    pub(crate) fn rest_beside_leader(&self, status: &ClusterStatus) -> String {
        let followers = self.endpoints_without(leader_name(status).unwrap_or_default());
        followers.into_iter().chain(self.endpoints()).next().unwrap_or_default()
    }

    /// Waits until a leader knows every TaskManager.
    pub(crate) async fn wait_ready(&mut self, client: &Client) -> Result<ClusterStatus, Failure> {
        let (deadline, taskmanagers) = (Instant::now() + READY_LIMIT, self.taskmanager_count());
        loop {
            if let Some(ended) = self.newly_ended().into_iter().next() {
                return Err(Failure::new(Exit::Failed, anyhow::anyhow!("{ended}")));
            }
            let missing = match client.ask(query::Cluster).await {
                Err(error) => error.to_string(),
                Ok(status) if status.leader.is_none() => "no leader is elected".to_owned(),
                Ok(status) => match client.ask(query::TaskManagers).await {
                    Ok(known) if known.len() == taskmanagers => return Ok(status),
                    Ok(known) => format!("{} of {taskmanagers} TaskManagers are registered", known.len()),
                    Err(error) => error.to_string(),
                },
            };
            if Instant::now() > deadline {
                let text = format!("the cluster was not ready within {} s: {missing}", READY_LIMIT.as_secs());
                return Err(Failure::new(Exit::Unavailable, anyhow::anyhow!(text)));
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }

    /// Who is who.
    pub(crate) fn table(&self, status: &ClusterStatus) -> String {
        let rows = self.processes.processes().enumerate().map(|(index, process)| {
            let (name, pid) = (process.name().to_owned(), process.pid().to_string());
            let role = if leader_name(status) == Some(&name) { "JobManager, leader" } else { "JobManager" };
            match (self.processes.rpc_address(index), self.processes.rest_address(index)) {
                (Ok(rpc), Ok(rest)) => [name, role.to_owned(), pid, rpc, format!("http://{rest}")],
                _ => [name, format!("TaskManager, {SLOTS} slots"), pid, "-".to_owned(), "-".to_owned()],
            }
        });
        output::table(["ID", "ROLE", "PID", "RPC", "REST"], rows)
    }

    /// A line for each process that has ended since the last call.
    pub(crate) fn newly_ended(&mut self) -> Vec<String> {
        let ended = self.processes.ended().into_iter().filter(|(name, _)| self.told.insert(name.clone()));
        ended.map(|(name, status)| format!("{name} ended: {status}")).collect()
    }

    /// The end of every log.
    pub(crate) fn ends_of_logs(&self) -> String {
        let mut text = String::new();
        for process in self.processes.processes() {
            _ = writeln!(text, "--- {}\n{}", process.name(), process.end_of_log(LOG_LINES));
        }
        text
    }
}

/// Name of the leader in the peer list.
pub(crate) fn leader_name(status: &ClusterStatus) -> Option<&str> {
    let leader = status.members.iter().find(|member| Some(member.id) == status.leader);
    leader.map(|member| member.name.as_str())
}
