//! A cluster of processes on this machine. It has every kind of fault.

mod disk_faults;
mod foreign;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_cluster::{
    Clocks, Cluster, ClusterBuilder, Disk, Dns, Flow, Held, Process, SyncInterceptor, send_signal, stand_still,
    usage_of, wait_for,
};
use perennial_types::WarningKind;
use rustix::process::Signal;

use self::disk_faults::Injected;
use self::foreign::ForeignMember;
use super::{Act, Kind, Node};
use crate::Random;
use crate::evidence::{Stop, What};
use crate::scenario::{DiskFault, Fault, Scenario};

/// Time for a process to end, and for a disk to be free.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Time for a new process to install its signal handlers.
const HANDLER_LIMIT: Duration = Duration::from_secs(2);

/// Size of a machine's disk. The images are sparse.
const DISK_MB: u64 = 2048;

/// The directory whose files arm crash points.
const POINTS: &str = "crash-points";

/// A throttled process runs for the first part of each period, as under a CPU quota.
const THROTTLE_PERIOD_MS: u128 = 250;
const THROTTLE_RUNS_MS: u128 = 50;

pub(crate) struct Processes {
    /// By machine. Declared before the cluster: a traced process cannot be reaped.
    disk_faults: BTreeMap<String, Injected>,
    /// By the name of the JobManager that each has replaced.
    foreign_members: BTreeMap<String, ForeignMember>,
    pub(crate) cluster: Cluster,
    /// Declared after the cluster: its processes are gone before the disks are unmounted.
    disks: Vec<(String, Disk)>,
    wrapper: Vec<String>,
    latency: Option<Duration>,
    /// With the start of the fault.
    throttled: Vec<(Node, Instant)>,
    /// Nodes whose disk has had an error since the cluster last recovered. They may exit, and are restarted on a repaired disk.
    may_exit: Vec<Node>,
}

impl Processes {
    /// Makes directories and disks, and starts nothing. `$DIR` in an option stands for `directory`.
    pub(crate) fn prepare(scenario: &Scenario, binary: &Path, directory: &Path) -> Result<Self> {
        let setup = &scenario.file.cluster;
        let mut builder = ClusterBuilder::new(binary).directory(directory).attended();
        builder = builder.jobmanagers(setup.jobmanagers.into()).taskmanagers(setup.taskmanagers.into(), setup.slots);
        for (key, value) in &setup.options {
            builder = builder.config(key, &value.replace("$DIR", &directory.to_string_lossy()));
        }
        if setup.latency.is_some() || scenario.faults().any(|fault| matches!(fault, Fault::Network { .. })) {
            builder = if scenario.breaks_data_links() { builder.data_proxied() } else { builder.proxied() };
        }
        if scenario.faults().any(|fault| matches!(fault, Fault::Skew(..))) {
            builder = builder.clocks(Clocks::compile(directory)?);
        }
        if scenario.faults().any(|fault| matches!(fault, Fault::Dns(..))) {
            builder = builder.dns(Dns::compile(directory)?);
        }
        if scenario.faults().any(|fault| matches!(fault, Fault::Disk(_, DiskFault::LosingWrites))) {
            builder = builder.sync_interceptor(SyncInterceptor::with_writes()?);
        } else if scenario
            .faults()
            .any(|fault| matches!(fault, Fault::Disk(_, DiskFault::Slow(_) | DiskFault::Failing)))
        {
            match SyncInterceptor::new() {
                Ok(interceptor) => builder = builder.sync_interceptor(interceptor),
                Err(error) => WarningKind::Unavailable
                    .warning(format!("{error:#}; strace injects disk faults, and slows every system call"))
                    .print(),
            }
        }
        if scenario.faults().any(|fault| *fault == Fault::Crash) {
            builder = builder.environment("PERENNIAL_CRASH_POINTS", &directory.join(POINTS));
        }
        let machines = machines(setup.jobmanagers.into(), setup.taskmanagers.into()).filter(|_| setup.disks);
        let disks = machines.map(|name| Disk::create(directory, &name, DISK_MB).map(|disk| (name, disk)));
        let (disks, cluster) = (disks.collect::<Result<_>>()?, builder.prepare()?);
        if scenario.faults().any(|fault| matches!(fault, Fault::Foreign(_))) {
            cluster.create_foreign_data()?;
        }
        Ok(Self {
            disks,
            cluster,
            foreign_members: BTreeMap::new(),
            wrapper: setup.wrapper.clone(),
            latency: setup.latency.map(|time| Duration::from_millis(time.most_ms)),
            disk_faults: BTreeMap::new(),
            throttled: Vec::new(),
            may_exit: Vec::new(),
        })
    }

    fn machines(&self) -> impl Iterator<Item = String> {
        machines(self.cluster.jobmanager_count(), self.cluster.taskmanager_count())
    }

    pub(crate) fn start(&mut self) -> Result<()> {
        for from in self.machines().filter(|_| self.latency.is_some()) {
            self.machines().try_for_each(|to| self.restore_link(&from, &to, Held::Arrives))?;
        }
        (0..self.cluster.jobmanager_count())
            .try_for_each(|index| self.cluster.start_jobmanager_under(index, &self.wrapper))?;
        (0..self.cluster.taskmanager_count()).try_for_each(|index| self.cluster.start_taskmanager(index))
    }

    pub(super) fn act(&mut self, act: Act, node: &Node) -> Result<(), Stop> {
        let index = index_of(node)?;
        let signal = |pids: Vec<u32>, signal| pids.into_iter().for_each(|pid| _ = send_signal(pid, signal));
        match (act, node.kind) {
            (Act::Pause, _) => signal(self.pids(node)?, Signal::STOP),
            (Act::Resume, _) => signal(self.pids(node)?, Signal::CONT),
            (Act::Kill, Kind::Executor) => signal(self.pids(node)?, Signal::KILL),
            (Act::Stop, Kind::Executor) => signal(self.pids(node)?, Signal::TERM),
            (Act::Kill, Kind::Machine) => self.cluster.kill_whole_taskmanager(index)?,
            (Act::Kill, _) => _ = self.take(node)?.kill()?,
            (Act::Stop, _) => {
                let mut process = self.take(node)?;
                // No program can handle a signal in its first instructions. One that installs no handler in time fails below.
                let limit = HANDLER_LIMIT.saturating_sub(process.started().elapsed());
                _ = wait_for("a handler for SIGTERM", limit, || handles_sigterm(process.pid()));
                let status = process.terminate(END_LIMIT).map_err(|error| Stop::Failed(format!("{error:#}")))?;
                if !status.success() && self.may_exit.iter().all(|it| it.name != node.name) {
                    return Err(Stop::Failed(format!(
                        "{node} ended with {status} after SIGTERM: {}",
                        process.end_of_log(1)
                    )));
                }
            }
            (Act::Start, Kind::JobManager) => self.cluster.start_jobmanager_under(index, &self.wrapper)?,
            (Act::Start, Kind::Executor) => {}
            (Act::Start, _) => self.cluster.start_taskmanager(index)?,
        }
        Ok(())
    }

    /// Takes a process out of the cluster, whose end is then no surprise.
    pub(crate) fn take(&mut self, node: &Node) -> Result<Process> {
        match node.kind {
            Kind::JobManager => self.cluster.take_jobmanager(index_of(node)?),
            _ => self.cluster.take_taskmanager(index_of(node)?),
        }
    }

    /// The processes of a node that run.
    pub(crate) fn pids(&self, node: &Node) -> Result<Vec<u32>> {
        let own = self.cluster.processes().find(|process| process.name() == node.name).map(Process::pid);
        let has_executors = matches!(node.kind, Kind::Machine | Kind::Executor);
        let executors = if has_executors { self.cluster.executors_on(index_of(node)?) } else { Vec::new() };
        Ok(own.filter(|_| node.kind != Kind::Executor).into_iter().chain(executors).collect())
    }

    /// REST and RPC address of a JobManager.
    pub(crate) fn addresses(&self, node: &Node) -> Option<[String; 2]> {
        let index = index_of(node).ok().filter(|_| node.kind == Kind::JobManager)?;
        Some([self.cluster.rest_address(index).ok()?, self.cluster.rpc_address(index).ok()?])
    }

    /// Ends these machines at one moment. Each disk keeps only what was synced.
    pub(crate) fn power_off(&mut self, nodes: &[Node]) -> Result<(), Stop> {
        let is_hit = |name: &str| nodes.iter().any(|node| node.name == name);
        nodes.iter().try_for_each(|node| self.act(Act::Pause, node))?;
        stand_still(&self.cluster.processes().filter(|process| is_hit(process.name())).collect::<Vec<_>>())?;
        let copies = self.disks.iter_mut().filter(|(name, _)| is_hit(name)).map(|(_, disk)| disk.copy());
        let copies: Vec<PathBuf> = copies.collect::<Result<_>>()?;
        nodes.iter().try_for_each(|node| self.act(Act::Kill, node))?;
        for ((_, disk), copy) in self.disks.iter_mut().filter(|(name, _)| is_hit(name)).zip(copies) {
            // An executor holds its files until it has ended.
            wait_for("the killed processes to release the simulated disk", END_LIMIT, || disk.replace(copy.clone()))?;
        }
        Ok(())
    }

    /// The JobManager that reaches this point for the n-th time aborts.
    pub(crate) fn arm(&self, point: &str, nth: u64) -> Result<()> {
        ensure!(
            !point.contains('/'),
            "`{point}` is not a crash point (a named place in the code where a JobManager \
            can be made to crash)"
        );
        let points = self.cluster.dir().join(POINTS);
        fs::create_dir_all(&points)?;
        // In one step: a JobManager that reads half a number takes the point for not armed.
        fs::write(points.join(".draft"), nth.to_string())?;
        Ok(fs::rename(points.join(".draft"), points.join(point))?)
    }

    /// Gives one direction of a link its usual latency.
    pub(crate) fn restore_link(&self, from: &str, to: &str, held: Held) -> Result<()> {
        let proxy = self.cluster.proxy()?;
        proxy.mend(from, to, held);
        if let Some(latency) = self.latency.filter(|_| from != to && (from.starts_with("jm-") || to.starts_with("jm-")))
        {
            proxy.set(from, to, Flow::Delay(latency));
        }
        Ok(())
    }

    pub(crate) fn readdress(&mut self, node: &Node) -> Result<()> {
        self.cluster.readdress_taskmanager(index_of(node)?)
    }

    pub(crate) fn throttle(&mut self, node: &Node) {
        self.throttled.push((node.clone(), Instant::now()));
    }

    pub(crate) fn end_throttle(&mut self, node: &Node) -> Result<(), Stop> {
        self.throttled.retain(|(throttled, _)| throttled != node);
        self.act(Act::Resume, node)
    }

    pub(crate) fn break_disk(&mut self, node: &Node, fault: DiskFault) -> Result<()> {
        let home = self.cluster.dir().join(&node.name);
        let injected = disk_faults::inject(fault, &home, &self.pids(node)?, self.cluster.sync_interceptor())?;
        self.disk_faults.insert(node.name.clone(), injected);
        if !matches!(fault, DiskFault::Slow(_)) {
            self.may_exit.push(node.clone());
        }
        Ok(())
    }

    /// A machine that may have lost writes is rebooted.
    pub(crate) fn repair_disk(&mut self, node: &Node) -> Result<(), Stop> {
        let Some(Injected::LostWrites(fault)) = self.disk_faults.remove(&node.name) else { return Ok(()) };
        // This kills the process, unless it has just exited.
        drop(self.take(node)?);
        fault.drop_page_cache()?;
        self.may_exit.retain(|other| other.name != node.name);
        self.act(Act::Start, node)
    }

    /// Kills a JobManager, and starts one of another cluster at its address.
    pub(crate) fn start_foreign_member(&mut self, node: &Node) -> Result<(), Stop> {
        self.act(Act::Kill, node)?;
        self.foreign_members.insert(node.name.clone(), ForeignMember::start(&self.cluster, index_of(node)?)?);
        Ok(())
    }

    pub(crate) fn end_foreign_member(&mut self, node: &Node) -> Result<(), Stop> {
        self.foreign_members.remove(&node.name);
        self.act(Act::Start, node)
    }

    /// Returns the number of damaged files.
    pub(crate) fn damage(&self, node: &Node, random: &mut Random) -> usize {
        disk_faults::damage(&self.cluster.dir().join(&node.name), random)
    }

    /// From now on, no earlier fault explains the exit of a process.
    pub(crate) fn recovered(&mut self) {
        self.may_exit.clear();
    }

    /// Pauses and resumes throttled processes, and restarts foreign members and the processes whose disk works again.
    pub(crate) fn tick(&mut self) -> Result<(), Stop> {
        for (node, since) in self.throttled.clone() {
            let runs = since.elapsed().as_millis() % THROTTLE_PERIOD_MS < THROTTLE_RUNS_MS;
            self.act(if runs { Act::Resume } else { Act::Pause }, &node)?;
        }
        for node in self.may_exit.clone() {
            let has_exited = self.cluster.ended().iter().any(|(name, _)| *name == node.name);
            let disk_works = matches!(self.disk_faults.get(&node.name), None | Some(Injected::LostWrites(_)));
            if has_exited && disk_works {
                self.take(&node)?;
                self.act(Act::Start, &node)?;
                // The new process has no fault, so it has no reason to exit.
                if self.disk_faults.contains_key(&node.name) {
                    self.may_exit.retain(|other| other.name != node.name);
                }
            }
        }
        Ok(self.foreign_members.values_mut().try_for_each(|member| member.restart_if_exited(&self.cluster))?)
    }

    /// Fails with the end of the log of a process that has exited without a reason.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        for (name, _) in self.cluster.ended() {
            if self.may_exit.iter().all(|node| node.name != name) {
                let kind = if name.starts_with("jm-") { Kind::JobManager } else { Kind::TaskManager };
                self.take(&Node { kind, name })?.check_alive()?;
            }
        }
        Ok(())
    }

    /// Samples of the resident memory of each process, and of the disk space of each machine.
    pub(crate) fn usage(&self) -> Vec<What> {
        let own = self.cluster.processes().map(|process| (process.name(), process.pid()));
        let all = own.chain(self.cluster.executors().into_iter().map(|pid| ("executor", pid)));
        let memory = all.filter_map(|(name, pid)| {
            Some(What::Memory { process: format!("{name} (pid {pid})"), kib: usage_of(pid).ok()?.rss_kib })
        });
        let disk =
            |machine| What::Disk { kib: disk_faults::used_bytes(&self.cluster.dir().join(&machine)) >> 10, machine };
        memory.chain(self.machines().map(disk)).collect()
    }
}

fn machines(jobmanagers: usize, taskmanagers: usize) -> impl Iterator<Item = String> {
    let named = |role: &'static str, count: usize| (1..=count).map(move |number| format!("{role}-{number}"));
    named("jm", jobmanagers).chain(named("tm", taskmanagers))
}

fn handles_sigterm(pid: u32) -> Result<()> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let caught = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .context("the process status in /proc has no signal mask")?;
    ensure!(
        u64::from_str_radix(caught.trim(), 16)? & (1 << (Signal::TERM.as_raw() - 1)) != 0,
        "the process has no SIGTERM handler"
    );
    Ok(())
}

fn index_of(node: &Node) -> Result<usize> {
    let number = node.name.rsplit_once('-').and_then(|(_, number)| number.parse::<usize>().ok());
    number
        .and_then(|number| number.checked_sub(1))
        .with_context(|| format!("the cluster has no JobManager or TaskManager named {}", node.name))
}
