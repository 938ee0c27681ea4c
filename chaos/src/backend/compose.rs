//! A cluster of Docker containers: a temporary Compose project, or a user's project that is already running.

mod container;
mod docker;
mod file;
mod isolation;
mod network;
mod packet;
mod project;
pub(crate) mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use perennial_commands::args::{ChaosBackend, ChaosRun};

use self::container::{Container, Role};
use self::docker::docker;
use self::file::File;
use self::network::{Network, Pair};
use self::project::Project;
use super::{Act, Kind, Node, word};
use crate::journal::Now;
use crate::scenario::{Fault, Link, Scenario};
use crate::shell::Program;

pub(crate) struct Compose {
    /// Dropped before the project, because its relays use the containers' networks.
    network: Option<Network>,
    members: Vec<Member>,
    /// The broken links, by the names that their ends had then.
    links: BTreeMap<(String, String), Pair>,
    /// `None` for a user's running project, of which nothing is ever removed.
    project: Option<Project>,
}

/// What `--compose` is going to test.
pub(crate) struct Choice {
    pub(crate) description: String,
    pub(crate) jobmanagers: usize,
    /// Why a copy may have effects outside itself.
    pub(crate) risks: Vec<String>,
}

/// A JobManager or TaskManager.
struct Member {
    /// Its name in the cluster. Until that is known, the name of its service.
    name: String,
    container: Container,
    /// `docker wait`, while the container should be running.
    exit: Option<Program>,
}

impl Compose {
    pub(crate) fn is_chosen(options: &ChaosRun) -> bool {
        options.backend == ChaosBackend::Compose || options.compose.is_some()
    }

    /// Fails with what this machine lacks to start a project, from the user's file or a generated one.
    pub(crate) fn check(file: Option<&Path>) -> Result<()> {
        docker(["version"]).map_err(|_| anyhow!("cannot reach a Docker engine"))?;
        docker::compose()?;
        let image = file::image();
        ensure!(
            file.is_some() || docker(["image", "inspect", &image]).is_ok(),
            "there is no image {image} in Docker; build or pull it, or set PERENNIAL_IMAGE to another image"
        );
        Ok(())
    }

    /// Chooses between the running project of `--compose` and a temporary copy, and completes the options.
    pub(crate) fn choose(options: &mut ChaosRun) -> Result<Option<Choice>> {
        let Some(path) = &mut options.compose else { return Ok(None) };
        *path = path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?;
        ensure!(options.backend != ChaosBackend::Kubernetes, "--compose cannot be used with --backend kubernetes");
        // The published ports of another machine would be mistaken for those of a local cluster.
        let engine = match std::env::var("DOCKER_HOST") {
            Ok(host) if !host.is_empty() => host,
            _ => docker(["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"])?,
        };
        ensure!(engine.starts_with("unix://"), "--compose needs a local Docker engine, not {engine}");
        let running = if options.backend == ChaosBackend::Proc { container::running_from(path)? } else { Vec::new() };
        options.cluster = running.iter().filter_map(Container::endpoint).collect();
        if let Some(first) = running.first().filter(|_| !options.cluster.is_empty()) {
            ensure!(
                options.parallel == 1,
                "--parallel needs copies of the running Compose project, one per \
                concurrent test; add --backend compose to start them"
            );
            let description = format!("the running Compose project {}", first.label("project"));
            return Ok(Some(Choice { description, jobmanagers: options.cluster.len(), risks: Vec::new() }));
        }
        options.backend = ChaosBackend::Compose;
        let copy = File::read(path)?.isolate()?;
        let description = format!("a temporary copy of {}", path.display());
        Ok(Some(Choice { description, jobmanagers: copy.count(Role::JobManager), risks: copy.risks() }))
    }

    /// Starts a temporary project in `directory`, unless the options name a running cluster.
    pub(crate) fn open(scenario: &Scenario, options: &ChaosRun, directory: &Path) -> Result<Self> {
        let (containers, project) = match options.compose.as_deref() {
            Some(file) if !options.cluster.is_empty() => (container::running_from(file)?, None),
            file => {
                let project = Project::up(file, &scenario.file.cluster, directory)?;
                (project.containers()?, Some(project))
            }
        };
        let members = containers.into_iter().filter(|container| container.role().is_some()).map(Member::new);
        let mut compose =
            Self { network: None, links: BTreeMap::new(), members: members.collect::<Result<_>>()?, project };
        // Starting a relay takes too long to do it when the fault is due.
        if scenario.faults().any(|fault| matches!(fault, Fault::Network { .. })) {
            compose.network = Some(Network::start(compose.members.iter().map(|member| &member.container))?);
        }
        Ok(compose)
    }

    /// Whether the cluster outlives the run.
    pub(crate) fn is_given(&self) -> bool {
        self.project.is_none()
    }

    pub(crate) fn project_name(&self) -> &str {
        self.members.first().map_or("", |member| member.container.label("project"))
    }

    pub(crate) fn temporary_file(&self) -> Option<PathBuf> {
        self.project.as_ref().map(Project::file)
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.members.iter().filter_map(|member| member.container.endpoint()).collect()
    }

    pub(crate) fn endpoint_of(&self, node: &Node) -> Option<String> {
        self.member(&node.name).ok()?.container.endpoint()
    }

    fn taskmanagers(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.container.role() == Some(Role::TaskManager))
    }

    pub(crate) fn taskmanager_count(&self) -> usize {
        self.taskmanagers().count()
    }

    pub(crate) fn taskmanager_names(&self) -> BTreeSet<String> {
        self.taskmanagers().map(|member| member.name.clone()).collect()
    }

    /// An address in the network of the tasks.
    pub(crate) fn host(&self) -> Result<String> {
        let ip = self.taskmanagers().flat_map(|member| member.container.ips()).next();
        Ok(ip.context("no TaskManager is running in a container with an IPv4 address")?.to_string())
    }

    /// Learns the names that the cluster has for the containers. A TaskManager's default name changes when it restarts.
    pub(crate) fn identify(&mut self, now: &Now) {
        for Member { name, container, .. } in self.members.iter_mut().filter(|member| member.exit.is_some()) {
            let found = match container.endpoint() {
                Some(endpoint) => now.views.get(&endpoint).map(|view| &view.member),
                None => now.seen.as_ref().and_then(|seen| container.name_among(&seen.registered)),
            };
            if let Some(found) = found {
                name.clone_from(found);
            }
        }
    }

    fn index(&self, name: &str) -> Result<usize> {
        // A restarted TaskManager may have taken the address, and so the name, of a stopped one, which still has to be started.
        let named = self.members.iter().enumerate().filter(|(_, member)| member.name == name);
        let found = named.min_by_key(|(_, member)| member.exit.is_some());
        Ok(found.with_context(|| format!("the Compose project has no container for {name}"))?.0)
    }

    fn member(&self, name: &str) -> Result<&Member> {
        self.members.get(self.index(name)?).context("internal error: a cluster node has no container")
    }

    fn member_mut(&mut self, name: &str) -> Result<&mut Member> {
        let index = self.index(name)?;
        self.members.get_mut(index).context("internal error: a cluster node has no container")
    }

    /// Acts on all nodes concurrently. Docker is so slow that the survivors would otherwise elect a leader in between.
    pub(crate) fn act(&mut self, act: Act, nodes: &[Node]) -> Result<()> {
        if act == Act::Start {
            return nodes.iter().filter(|node| node.kind != Kind::Executor).try_for_each(|node| self.start(node));
        }
        let commands = nodes.iter().map(|node| self.member(&node.name)?.container.command(act, node.kind));
        let commands = commands.collect::<Result<Vec<_>>>()?;
        for node in nodes.iter().filter(|node| matches!(act, Act::Kill | Act::Stop) && node.kind != Kind::Executor) {
            self.member_mut(&node.name)?.exit = None;
        }
        docker::concurrently(commands.into_iter().flatten())
            .with_context(|| format!("Docker cannot {} the target of the fault", word(act)))
    }

    fn start(&mut self, node: &Node) -> Result<()> {
        let index = self.index(&node.name)?;
        let member = self.members.get_mut(index).context("internal error: a cluster node has no container")?;
        let endpoint = member.container.endpoint();
        docker(["start", &member.container.id]).with_context(|| format!("Docker cannot start {node}"))?;
        *member = Member { name: node.name.clone(), ..Member::new(member.container.inspect_again()?)? };
        ensure!(
            member.container.endpoint() == endpoint,
            "{node} has a new address after its restart, so the test cannot reach it; publish its REST port on a \
             fixed host port"
        );
        self.network.as_mut().map_or(Ok(()), |network| network.restarted(index, &member.container))
    }

    pub(crate) fn has_processes(&self, node: &Node) -> bool {
        let pids = || self.member(&node.name)?.container.pids(node.kind);
        node.kind != Kind::Executor || !pids().is_ok_and(|pids| pids.is_empty())
    }

    /// The exit code of a container that has ended by itself. It counts as stopped from then on.
    pub(crate) fn take_exit_code(&mut self, name: &str) -> Option<String> {
        self.member_mut(name).ok()?.take_exit_code()
    }

    /// Returns a program that ends with the container and prints its exit code. The container counts as stopped.
    pub(crate) fn expect_exit(&mut self, node: &Node) -> Result<Program> {
        self.member_mut(&node.name)?.exit.take().with_context(|| format!("{node} is not running"))
    }

    pub(crate) fn is_started(&self, node: &Node) -> bool {
        self.member(&node.name).is_ok_and(|member| member.exit.is_some())
    }

    /// Fails if a container has ended by itself.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        self.members.iter_mut().try_for_each(|member| {
            let Some(code) = member.take_exit_code() else { return Ok(()) };
            Err(anyhow!("{} has exited with code {code}: {}", member.name, member.container.end_of_log()))
        })
    }

    /// Breaks the links from the first of each pair to the second.
    pub(crate) fn break_links(&mut self, links: &[(String, String)], fault: Link) -> Result<()> {
        // If somebody else has restarted a container, its sidecar is left in the old network namespace.
        for member in &mut self.members {
            let has_ended = member.exit.as_mut().is_some_and(|exit| exit.ended().is_some());
            ensure!(!has_ended, "{} has exited or restarted although the scenario injected no such fault", member.name);
        }
        let pairs = links.iter().map(|(from, to)| Ok((self.index(from)?, self.index(to)?)));
        let pairs = pairs.collect::<Result<Vec<_>>>()?;
        self.links.extend(links.iter().cloned().zip(pairs.iter().copied()));
        self.network
            .as_mut()
            .context(
                "internal error: the sidecar containers that inject network faults are \
            not running",
            )?
            .break_links(&pairs, fault)
    }

    /// Returns whether the fault has affected a packet.
    pub(crate) fn restore_link(&mut self, from: &str, to: &str) -> Result<bool> {
        let Some(link) = self.links.remove(&(from.to_owned(), to.to_owned())) else { return Ok(false) };
        self.network
            .as_mut()
            .context(
                "internal error: the sidecar containers that inject network faults are \
            not running",
            )?
            .restore(link)
    }

    fn temporary(&self) -> Result<&Project> {
        self.project.as_ref().context(
            "this step needs a temporary cluster that `perennial chaos` starts itself; add \
            --backend compose",
        )
    }

    pub(super) fn arm(&self, point: &str, nth: u64) -> Result<()> {
        self.temporary()?.arm(point, nth)
    }

    /// Fails if a JobManager has exited for another reason than the crash point.
    pub(crate) fn check_crash(&self, node: &Node, point: &str) -> Result<()> {
        let is_reached = point == "nowhere" || !self.temporary()?.is_armed(point);
        let container = &self.member(&node.name)?.container;
        ensure!(
            is_reached,
            "{node} has exited before it reached the crash point `{point}` of the `arm` step: {}",
            container.end_of_log()
        );
        Ok(())
    }

    /// Replaces a stopped container and its volumes with empty ones.
    pub(crate) fn wipe(&mut self, node: &Node) -> Result<()> {
        let empty = self.temporary()?.recreate(&self.member(&node.name)?.container)?;
        self.member_mut(&node.name)?.container = empty;
        Ok(())
    }
}

impl Member {
    fn new(container: Container) -> Result<Self> {
        let exit = Some(docker::spawn(["wait", &container.id])?);
        Ok(Self { name: container.label("service").to_owned(), container, exit })
    }

    fn take_exit_code(&mut self) -> Option<String> {
        let code = self.exit.as_mut()?.ended()?.ok()?;
        self.exit = None;
        Some(code)
    }
}
