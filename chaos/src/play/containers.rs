//! The steps that work differently on containers.

use std::fs;

use anyhow::{Context, Result, anyhow, ensure};

use super::Play;
use crate::backend::{Backend, Kind, Node};
use crate::evidence::Stop;
use crate::scenario::{BUILT_IN, Fault, Scenario, Setup};

impl Play<'_> {
    /// A user's compose file decides the size of the cluster, so it may not fit the scenario.
    pub(super) fn check_cluster_size(&self) -> Result<(), Stop> {
        let Backend::Compose(compose) = &self.backend else { return Ok(()) };
        let Scenario { name, text, file, .. } = self.plan.scenario;
        let Setup { jobmanagers, taskmanagers, .. } = file.cluster;
        // Built-in scenarios take two JobManagers for a majority.
        let counts_votes = BUILT_IN.contains(&(name, text)) && text.contains("follower");
        let default = Setup::default();
        for (role, wanted, matters, found) in [
            (
                "JobManagers",
                jobmanagers,
                counts_votes || jobmanagers != default.jobmanagers,
                self.backend.endpoints().len(),
            ),
            ("TaskManagers", taskmanagers, taskmanagers != default.taskmanagers, compose.taskmanager_count()),
        ] {
            if matters && usize::from(wanted) != found {
                return Err(Stop::Skipped(format!(
                    "the scenario needs {wanted} {role}, and the compose file has {found}"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn identify_containers(&mut self) {
        if let Backend::Compose(compose) = &mut self.backend {
            let before = compose.taskmanager_names();
            compose.identify(&self.journal.now());
            // Forgotten TaskManagers keep their names, and stay forgotten.
            let is_kept = |name: &String| self.taskmanagers.contains(name) || !before.contains(name);
            self.taskmanagers = compose.taskmanager_names().into_iter().filter(is_kept).collect();
        }
    }

    /// A custom fault may stop a container, and so may the owner of a running project.
    pub(super) fn check_containers(&mut self) -> Result<(), Stop> {
        let Backend::Compose(compose) = &mut self.backend else { return Ok(()) };
        let has_custom_fault =
            || self.plan.scenario.faults().any(|it| matches!(it, Fault::Do(_) | Fault::Background(_) | Fault::Ask(_)));
        if self.armed.is_some() || compose.is_given() || (!self.journal.now().faults.is_empty() && has_custom_fault()) {
            return Ok(());
        }
        compose.check_alive().map_err(|error| Stop::Failed(format!("{error:#}")))
    }

    /// Takes a JobManager that has ended by itself out of the cluster.
    pub(super) fn take_crashed(&mut self) -> Result<Node> {
        let node = |name| Node { kind: Kind::JobManager, name };
        if let Backend::Compose(compose) = &mut self.backend {
            let ended = self.jobmanagers.iter().find(|name| compose.take_exit_code(name).is_some());
            return ended.cloned().map(node).context(
                "no JobManager has crashed at the crash point that the `arm` \
                step set",
            );
        }
        let processes = self.backend.processes()?;
        let ended = processes.cluster.ended().into_iter().find(|(name, _)| name.starts_with("jm-"));
        let crashed = node(ended.context("no JobManager has crashed at the crash point that the `arm` step set")?.0);
        processes.take(&crashed)?;
        Ok(crashed)
    }

    /// Waits until a node that was just started exits. Returns whether it did so without an error.
    pub(super) fn wait_for_exit(&mut self, node: &Node) -> Result<bool, Stop> {
        let what = format!("{node} to fail at startup, as the scenario expects");
        if let Backend::Compose(compose) = &mut self.backend {
            let mut exit = compose.expect_exit(node)?;
            return Ok(self.wait_unlocked(&what, |_| exit.ended().context("it is still running"))?? == "0");
        }
        let mut process = self.backend.processes()?.take(node)?;
        Ok(self.wait_unlocked(&what, |_| process.status().context("it is still running"))?.success())
    }

    /// Deletes all data of a stopped JobManager.
    pub(super) fn wipe(&mut self, node: &Node) -> Result<()> {
        ensure!(node.kind == Kind::JobManager, "`wipe` needs a JobManager, not {node}");
        let running = || anyhow!("kill or stop {node} before `wipe`, the step that deletes its data");
        if let Backend::Compose(compose) = &mut self.backend {
            ensure!(!compose.is_started(node), running());
            return compose.wipe(node);
        }
        ensure!(self.backend.processes()?.pids(node)?.is_empty(), running());
        let entries = fs::read_dir(self.scratch.join(&node.name))?.collect::<Result<Vec<_>, _>>()?;
        let data = entries.iter().find(|entry| entry.file_name().to_string_lossy().starts_with("jobmanager-"));
        Ok(fs::remove_dir_all(data.with_context(|| format!("{node} has no data directory"))?.path())?)
    }
}
