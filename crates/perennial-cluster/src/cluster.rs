//! A cluster of real processes in one directory.

mod foreign;

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use perennial_base::free_ports;
use perennial_types::config::options;
use serde_json::Value;

use crate::endpoint::JSON;
use crate::{Clocks, Dns, DnsFault, Endpoint, Process, Proxy, SyncInterceptor, dns, preload, wait_for};

/// Longest wait for a cluster to be ready, on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(120);
/// Longest wait for killed executors to exit.
const EXIT_LIMIT: Duration = Duration::from_secs(5);

/// Longest wait for one REST answer.
const REST_LIMIT: Duration = Duration::from_secs(5);

/// The variable that names the process with which a JobManager or TaskManager ends.
pub const PARENT_VARIABLE: &str = "PERENNIAL_PARENT_PID";

/// Variables that configure a process, beside those that begin with `PERENNIAL__`.
const CONFIGURING: [&str; 5] = [
    "FLINK_PROPERTIES",
    "JOB_MANAGER_RPC_ADDRESS",
    "TASK_MANAGER_NUMBER_OF_TASK_SLOTS",
    "PERENNIAL_DEFAULTS",
    "PERENNIAL_CONF_DIR",
];

/// The `perennial` binary a program measures: the one named, else the one beside the program.
pub fn binary_under_test(named: Option<PathBuf>) -> Result<PathBuf> {
    let binary = match named {
        Some(path) => path,
        None => std::env::current_exe()?.with_file_name("perennial"),
    };
    binary.canonicalize().with_context(|| {
        format!("{} does not exist; build it first: cargo build --release -p perennial-cli", binary.display())
    })
}

/// What a cluster is made of. Its processes have the product's defaults, apart from names, addresses, directories and what the caller sets.
pub struct ClusterBuilder {
    binary: PathBuf,
    artifact: Option<PathBuf>,
    jobmanagers: usize,
    taskmanagers: usize,
    slots: u32,
    config: BTreeMap<String, String>,
    environment: Vec<(String, PathBuf)>,
    proxied: bool,
    data_proxied: bool,
    directory: Option<PathBuf>,
    attended: bool,
    clocks: Option<Clocks>,
    dns: Option<Dns>,
    sync_interceptor: Option<SyncInterceptor>,
    application: Vec<String>,
}

impl ClusterBuilder {
    /// A cluster of one JobManager and one TaskManager with one slot, run from this `perennial` binary.
    pub fn new(binary: impl Into<PathBuf>) -> Self {
        Self {
            binary: binary.into(),
            artifact: None,
            jobmanagers: 1,
            taskmanagers: 1,
            slots: 1,
            config: BTreeMap::new(),
            environment: Vec::new(),
            proxied: false,
            data_proxied: false,
            directory: None,
            attended: false,
            clocks: None,
            dns: None,
            sync_interceptor: None,
            application: Vec::new(),
        }
    }

    /// The artifact that [`Cluster::submit`] submits, instead of the binary. Every process hashes and stores it, so a small one saves time.
    pub fn artifact(mut self, artifact: impl Into<PathBuf>) -> Self {
        self.artifact = Some(artifact.into());
        self
    }

    /// Number of JobManagers.
    pub fn jobmanagers(mut self, count: usize) -> Self {
        self.jobmanagers = count;
        self
    }

    /// Number of TaskManagers and the slots of each.
    pub fn taskmanagers(mut self, count: usize, slots: u32) -> Self {
        self.taskmanagers = count;
        self.slots = slots;
        self
    }

    /// An option for every process.
    pub fn config(mut self, key: &str, value: &str) -> Self {
        self.config.insert(key.to_owned(), value.to_owned());
        self
    }

    /// A variable in the environment of every process, whose value is a path.
    pub fn environment(mut self, name: &str, path: &Path) -> Self {
        self.environment.push((name.to_owned(), path.to_owned()));
        self
    }

    /// Puts a [`Proxy`] before the RPC ports, so that the network between the processes can be broken.
    pub fn proxied(mut self) -> Self {
        self.proxied = true;
        self
    }

    /// Puts the [`Proxy`] before the data ports too, so that the network between TaskManagers can be broken. The leader then notices
    /// a killed machine only after `heartbeat.timeout`, because the proxy answers its probes.
    pub fn data_proxied(mut self) -> Self {
        self.data_proxied = true;
        self.proxied()
    }

    /// Puts everything into this directory, which stays. By default a temporary directory is made and removed.
    pub fn directory(mut self, directory: &Path) -> Self {
        self.directory = Some(directory.to_owned());
        self
    }

    /// Makes it a cluster for a command that a user has typed. The user's configuration and Ctrl-C do not reach the processes, and they
    /// end with the thread that starts them, even if the command is killed.
    pub fn attended(mut self) -> Self {
        self.attended = true;
        self
    }

    /// Gives each machine a clock that [`Cluster::set_clock`] sets.
    pub fn clocks(mut self, clocks: Clocks) -> Self {
        self.clocks = Some(clocks);
        self
    }

    /// Gives the JobManagers a host name in the peer list, and each machine name lookups that [`Cluster::set_dns`] breaks.
    pub fn dns(mut self, dns: Dns) -> Self {
        self.dns = Some(dns);
        self
    }

    /// Starts every process through `interceptor`, which can then delay or fail its syncs.
    pub fn sync_interceptor(mut self, interceptor: SyncInterceptor) -> Self {
        self.sync_interceptor = Some(interceptor);
        self
    }

    /// Makes it the cluster of one job: JobManagers are started as `standalone-job` with these words.
    pub fn application(mut self, words: &[&str]) -> Self {
        self.application = words.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// Starts all processes and waits until every TaskManager is registered.
    pub fn start(self) -> Result<Cluster> {
        let mut cluster = self.prepare()?;
        cluster.start_all()?;
        cluster.wait_ready()?;
        Ok(cluster)
    }

    /// Makes the directory and picks the ports; starts nothing.
    pub fn prepare(self) -> Result<Cluster> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let temporary = || std::env::temp_dir().join(format!("perennial-test-{}-{number}", std::process::id()));
        let dir = self.directory.clone().unwrap_or_else(temporary);
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let ports = free_ports(2 * self.jobmanagers)?;
        let (rpc_ports, rest_ports) = ports.split_at(self.jobmanagers);
        let named = rpc_ports.iter().enumerate().map(|(index, port)| (format!("jm-{}", index + 1), *port));
        let proxy = if self.proxied { Some(Proxy::start(&named.collect::<Vec<_>>())?) } else { None };
        let mut address_options = BTreeMap::new();
        if let Some(proxy) = proxy.as_ref().filter(|_| self.data_proxied) {
            for name in (1..=self.taskmanagers).map(|number| format!("tm-{number}")) {
                address_options.insert(name.clone(), proxy.add_taskmanager(&name, &dir.join(&name))?);
            }
        }
        let tls = self.config.get(options::SSL_DIR.key);
        // Endpoints are copied into threads that outlive their cluster.
        let tls = tls.map(|dir| &*Box::leak(PathBuf::from(dir).into_boxed_path()));
        Ok(Cluster {
            tls,
            binary: self.binary,
            artifact: self.artifact,
            dir,
            rpc_ports: rpc_ports.to_vec(),
            rest_ports: rest_ports.to_vec(),
            slots: self.slots,
            config: self.config,
            environment: self.environment,
            jobmanagers: (0..self.jobmanagers).map(|_| None).collect(),
            taskmanagers: (0..self.taskmanagers).map(|_| None).collect(),
            keep: false,
            is_temporary: self.directory.is_none(),
            attended: self.attended,
            clocks: self.clocks,
            dns: self.dns,
            sync_interceptor: self.sync_interceptor,
            proxy,
            data_proxied: self.data_proxied,
            address_options,
            new_addresses: 0,
            application: self.application,
        })
    }
}

/// Real processes in one directory. Dropped, it ends them all and removes the directory, unless the thread panics.
pub struct Cluster {
    binary: PathBuf,
    artifact: Option<PathBuf>,
    dir: PathBuf,
    rpc_ports: Vec<u16>,
    rest_ports: Vec<u16>,
    slots: u32,
    config: BTreeMap<String, String>,
    environment: Vec<(String, PathBuf)>,
    jobmanagers: Vec<Option<Process>>,
    taskmanagers: Vec<Option<Process>>,
    keep: bool,
    is_temporary: bool,
    attended: bool,
    clocks: Option<Clocks>,
    dns: Option<Dns>,
    sync_interceptor: Option<SyncInterceptor>,
    proxy: Option<Proxy>,
    data_proxied: bool,
    /// By name, the options of the TaskManagers that have an address of their own.
    address_options: BTreeMap<String, Vec<String>>,
    /// How often a TaskManager was given another address.
    new_addresses: u32,
    application: Vec<String>,
    /// Directory of the certificates, when REST speaks https.
    tls: Option<&'static Path>,
}

impl Cluster {
    /// Directory with everything the processes write.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Leaves the directory when the cluster is dropped.
    pub fn keep(&mut self) {
        self.keep = true;
    }

    /// The binary every process runs, which is an artifact too: the sample jobs.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// The artifact with the sample jobs: the binary, unless the builder was given [another](ClusterBuilder::artifact).
    pub fn artifact(&self) -> &Path {
        self.artifact.as_deref().unwrap_or(&self.binary)
    }

    /// Takes another binary from now on, for processes that are started, as command line and as artifact. What runs stays as it is.
    pub fn use_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
        self.artifact = None;
    }

    /// Sets an option for processes that are started from now on.
    pub fn set_config(&mut self, key: &str, value: &str) {
        self.config.insert(key.to_owned(), value.to_owned());
    }

    /// Leaves an option out for processes that are started from now on.
    pub fn remove_config(&mut self, key: &str) {
        self.config.remove(key);
    }

    /// REST addresses of all JobManagers, as `--endpoints` takes them.
    pub fn endpoints(&self) -> String {
        self.rest_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
    }

    /// RPC addresses of all JobManagers, where they really listen.
    pub fn rpc_addresses(&self) -> Vec<String> {
        self.rpc_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    /// REST addresses of some JobManagers.
    pub fn endpoints_of(&self, jobmanagers: &[usize]) -> Result<String> {
        let all = jobmanagers.iter().map(|index| Ok(self.endpoint(*index)?.to_string()));
        Ok(all.collect::<Result<Vec<_>>>()?.join(","))
    }

    /// A JobManager's process; an error when it is not started.
    pub fn jobmanager(&mut self, index: usize) -> Result<&mut Process> {
        self.jobmanagers
            .get_mut(index)
            .and_then(Option::as_mut)
            .with_context(|| format!("JobManager {index} is not running"))
    }

    /// A TaskManager's process; an error when it is not started.
    pub fn taskmanager(&mut self, index: usize) -> Result<&mut Process> {
        let process = self.taskmanagers.get_mut(index).and_then(Option::as_mut);
        process.with_context(|| format!("TaskManager {index} is not running"))
    }

    /// Every started process.
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.jobmanagers.iter().chain(&self.taskmanagers).flatten()
    }

    /// The command line of a role, without starting it.
    pub fn command(&self, role: &str, name: &str) -> Result<Command> {
        let home = self.dir.join(name);
        fs::create_dir_all(&home)?;
        let mut command = Command::new(&self.binary);
        command.current_dir(&home).envs(self.environment.iter().cloned()).arg(role);
        if self.attended {
            let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
            for name in names.filter(|name| name.starts_with("PERENNIAL__") || CONFIGURING.contains(&name.as_str())) {
                command.env_remove(name);
            }
            // Without a named file, a process finds that of an installation, with its data directory, backups and provider.
            command.env("PERENNIAL_CONFIG", "/dev/null");
            command.env(PARENT_VARIABLE, std::process::id().to_string()).process_group(0);
        }
        if let Some(clocks) = &self.clocks {
            clocks.0.add_to(&mut command, &self.clock_file(name))?;
        }
        if let Some(dns) = &self.dns {
            dns.0.add_to(&mut command, &self.dns_file(name))?;
        }
        let mut options = vec![
            ("jobmanager.raft.peers".to_owned(), self.peers()),
            ("process.working-dir".to_owned(), home.display().to_string()),
            ("taskmanager.numberOfTaskSlots".to_owned(), self.slots.to_string()),
            ("taskmanager.resource-id".to_owned(), name.to_owned()),
            ("taskmanager.host".to_owned(), "127.0.0.1".to_owned()),
            ("jobmanager.resource-id".to_owned(), name.to_owned()),
        ];
        for key in ["jobmanager.bind-host", "taskmanager.bind-host", "rest.bind-address", "jobmanager.rpc.address"] {
            options.push((key.to_owned(), "127.0.0.1".to_owned()));
        }
        options.extend(self.config.clone());
        for (key, value) in options {
            command.arg("-D").arg(format!("{key}={value}"));
        }
        Ok(command)
    }

    /// The value of `jobmanager.raft.peers`.
    pub fn peers(&self) -> String {
        let host = if self.dns.is_some() { dns::HOST } else { "127.0.0.1" };
        let peer = |(number, port): (usize, &u16)| {
            let front = self.proxy.as_ref().and_then(|proxy| proxy.front(&format!("jm-{number}")));
            format!("jm-{number}={host}:{}", front.unwrap_or(*port))
        };
        (1..).zip(&self.rpc_ports).map(peer).collect::<Vec<_>>().join(",")
    }

    /// Sets the clock of a machine so many seconds ahead, in a cluster that has [clocks](ClusterBuilder::clocks).
    pub fn set_clock(&self, name: &str, seconds: i64) -> Result<()> {
        preload::set(&self.clock_file(name), seconds)
    }

    fn clock_file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.clock"))
    }

    /// Breaks or restores the name lookups of a machine, in a cluster that has [DNS](ClusterBuilder::dns). A restart keeps the fault.
    pub fn set_dns(&self, name: &str, fault: Option<DnsFault>) -> Result<()> {
        dns::set(&self.dns_file(name), fault)
    }

    fn dns_file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.dns"))
    }

    /// Starts every process, and waits for none.
    pub fn start_all(&mut self) -> Result<()> {
        (0..self.jobmanagers.len()).try_for_each(|index| self.start_jobmanager(index))?;
        (0..self.taskmanagers.len()).try_for_each(|index| self.start_taskmanager(index))
    }

    /// Starts a JobManager on its ports and its data.
    pub fn start_jobmanager(&mut self, index: usize) -> Result<()> {
        self.start_jobmanager_with(index, &[], &[])
    }

    /// The same as a child of another program, such as `strace`, whose process then stands for it.
    pub fn start_jobmanager_under(&mut self, index: usize, wrapper: &[String]) -> Result<()> {
        self.start_jobmanager_with(index, &[], wrapper)
    }

    fn start_jobmanager_with(&mut self, index: usize, options: &[&str], wrapper: &[String]) -> Result<()> {
        let name = format!("jm-{}", index + 1);
        let command = self.jobmanager_command(index, options)?;
        let mut command = crate::wrap::wrapped(&command, wrapper).unwrap_or(command);
        if self.attended {
            command.process_group(0);
        }
        let process = self.launch(&name, command, &self.dir.join(format!("{name}.log")))?;
        *self.jobmanagers.get_mut(index).with_context(|| format!("there is no jobmanager {index}"))? = Some(process);
        Ok(())
    }

    fn jobmanager_command(&self, index: usize, options: &[&str]) -> Result<Command> {
        let name = format!("jm-{}", index + 1);
        let role = if self.application.is_empty() { "jobmanager" } else { "standalone-job" };
        let mut command = self.command(role, &name)?;
        for (key, ports) in [("jobmanager.rpc.port", &self.rpc_ports), ("rest.port", &self.rest_ports)] {
            let port = ports.get(index).with_context(|| format!("there is no jobmanager {index}"))?;
            command.arg("-D").arg(format!("{key}={port}"));
        }
        for option in options {
            command.arg("-D").arg(option);
        }
        command.args(&self.application);
        Ok(command)
    }

    /// Name and free ports of a JobManager that joins the group; it is not started. Gives its index.
    pub fn newcomer(&mut self) -> Result<usize> {
        let ports = free_ports(2)?;
        let (Some(rpc), Some(rest)) = (ports.first(), ports.last()) else { bail!("no free ports") };
        self.rpc_ports.push(*rpc);
        self.rest_ports.push(*rest);
        self.jobmanagers.push(None);
        Ok(self.jobmanagers.len() - 1)
    }

    /// Counts a JobManager that was killed no longer as one that should run.
    pub fn forget_jobmanager(&mut self, index: usize) -> Result<()> {
        *self.jobmanagers.get_mut(index).with_context(|| format!("there is no jobmanager {index}"))? = None;
        Ok(())
    }

    /// RPC address of a JobManager.
    pub fn rpc_address(&self, index: usize) -> Result<String> {
        let port = self.rpc_ports.get(index).with_context(|| format!("there is no jobmanager {index}"))?;
        Ok(format!("127.0.0.1:{port}"))
    }

    /// REST address of a JobManager.
    pub fn rest_address(&self, index: usize) -> Result<String> {
        Ok(format!("127.0.0.1:{}", self.endpoint(index)?.port))
    }

    /// Starts a JobManager that joins the group, on its ports and its data.
    pub fn start_joining(&mut self, index: usize) -> Result<()> {
        self.start_jobmanager_with(index, &["jobmanager.raft.join=true"], &[])
    }

    /// Starts a TaskManager under its name.
    pub fn start_taskmanager(&mut self, index: usize) -> Result<()> {
        let name = format!("tm-{}", index + 1);
        let mut command = self.command("taskmanager", &name)?;
        command.args(self.address_options.get(&name).into_iter().flatten().flat_map(|option| ["-D", option]));
        let process = self.launch(&name, command, &self.dir.join(format!("{name}.log")))?;
        *self.taskmanagers.get_mut(index).with_context(|| format!("there is no taskmanager {index}"))? = Some(process);
        Ok(())
    }

    /// Gives a TaskManager another loopback address from its next start on. It no longer listens on the previous one.
    pub fn readdress_taskmanager(&mut self, index: usize) -> Result<()> {
        let name = format!("tm-{}", index + 1);
        self.new_addresses += 1;
        let options = if self.data_proxied {
            self.proxy()?.add_taskmanager(&name, &self.dir.join(&name))?
        } else {
            let ip = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + self.new_addresses);
            vec![format!("taskmanager.host={ip}"), format!("taskmanager.bind-host={ip}")]
        };
        self.address_options.insert(name, options);
        Ok(())
    }

    /// Starts a JobManager or TaskManager, and tells the proxy whose process it is.
    fn launch(&self, name: &str, command: Command, log: &Path) -> Result<Process> {
        let process = match &self.sync_interceptor {
            Some(interceptor) => interceptor.start(name, command, log)?,
            None => Process::start(name, command, log)?,
        };
        if let Some(proxy) = &self.proxy {
            proxy.know(process.pid(), process.name());
        }
        Ok(process)
    }

    /// The interceptor that the builder [was given](ClusterBuilder::sync_interceptor).
    pub fn sync_interceptor(&self) -> Option<&SyncInterceptor> {
        self.sync_interceptor.as_ref()
    }

    /// The network between the processes; an error unless the cluster was built with one.
    pub fn proxy(&self) -> Result<&Proxy> {
        self.proxy.as_ref().context("this test cluster has no proxy for injecting network faults")
    }

    /// Number of JobManagers, started or not.
    pub fn jobmanager_count(&self) -> usize {
        self.jobmanagers.len()
    }

    /// Number of TaskManagers, started or not.
    pub fn taskmanager_count(&self) -> usize {
        self.taskmanagers.len()
    }

    /// Takes a JobManager's process out, to be killed or dropped: it counts as not started.
    pub fn take_jobmanager(&mut self, index: usize) -> Result<Process> {
        let process = self.jobmanagers.get_mut(index).and_then(Option::take);
        process.with_context(|| format!("JobManager {index} is not running"))
    }

    /// Takes a TaskManager's process out. Dropping it ends its executors too, killing it does not.
    pub fn take_taskmanager(&mut self, index: usize) -> Result<Process> {
        let process = self.taskmanagers.get_mut(index).and_then(Option::take);
        process.with_context(|| format!("TaskManager {index} is not running"))
    }

    /// Waits until a leader serves and knows every started TaskManager.
    pub fn wait_ready(&mut self) -> Result<()> {
        let expect = self.taskmanagers.iter().flatten().count();
        wait_for(&format!("{expect} taskmanagers to be registered"), START_LIMIT, || {
            self.check_alive()?;
            let overview = self.rest("/v1/taskmanagers")?;
            let known = overview.get("taskmanagers").and_then(Value::as_array).map_or(0, Vec::len);
            ensure!(known >= expect, "the number registered is {known}");
            Ok(())
        })
    }

    /// Fails with the end of the log of a process that has ended by itself.
    pub fn check_alive(&mut self) -> Result<()> {
        for process in self.jobmanagers.iter_mut().chain(&mut self.taskmanagers).flatten() {
            process.check_alive()?;
        }
        Ok(())
    }

    /// The started processes that have ended, by name.
    pub fn ended(&mut self) -> Vec<(String, ExitStatus)> {
        let started = self.jobmanagers.iter_mut().chain(&mut self.taskmanagers).flatten();
        started.filter_map(|process| Some((process.name().to_owned(), process.status()?))).collect()
    }

    /// `GET` of a path at the first JobManager that answers 200, as JSON.
    pub fn rest(&self, path: &str) -> Result<Value> {
        let mut last = anyhow::anyhow!("there is no jobmanager");
        for endpoint in self.started() {
            match endpoint.answer("GET", path, REST_LIMIT) {
                Ok((200, _, body)) => {
                    return serde_json::from_str(&body)
                        .with_context(|| format!("the response from {path} is not JSON: {body}"));
                }
                Ok((status, _, body)) => last = anyhow::anyhow!("{path} answers {status}: {body}"),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// `GET` of a path at one JobManager: status code and body.
    pub fn rest_of(&self, jobmanager: usize, path: &str) -> Result<(u16, String)> {
        self.request("GET", jobmanager, path, REST_LIMIT)
    }

    /// A request to one JobManager, answered within `limit`: status code and body.
    pub fn request(&self, method: &str, jobmanager: usize, path: &str, limit: Duration) -> Result<(u16, String)> {
        self.endpoint(jobmanager)?.request(method, path, limit)
    }

    /// `POST` of a JSON body at the first JobManager that answers: status code and body.
    pub fn post(&self, path: &str, body: &Value) -> Result<(u16, String)> {
        let mut last = anyhow::anyhow!("there is no jobmanager");
        for endpoint in self.started() {
            match endpoint.send_to("POST", path, JSON, body.to_string().as_bytes(), REST_LIMIT) {
                Ok((status, _, body)) => return Ok((status, body)),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// The REST port of one JobManager, started or not.
    pub fn endpoint(&self, jobmanager: usize) -> Result<Endpoint> {
        let port = *self.rest_ports.get(jobmanager).context("there is no such jobmanager")?;
        Ok(Endpoint { port, tls: self.tls })
    }

    /// The REST ports of those that are started.
    fn started(&self) -> impl Iterator<Item = Endpoint> {
        let ports = self.rest_ports.iter().zip(&self.jobmanagers).filter(|(_, process)| process.is_some());
        ports.map(|(port, _)| Endpoint { port: *port, tls: self.tls })
    }

    /// A client command of the CLI against this cluster.
    pub fn cli(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.current_dir(&self.dir).env("PERENNIAL_ENDPOINTS", self.endpoints()).args(args);
        if let Some(dir) = self.tls {
            command.env("PERENNIAL__SECURITY__SSL__DIR", dir);
        }
        command
    }

    /// Runs a client command that must succeed, and gives what it printed.
    pub fn run_cli(&self, args: &[&str]) -> Result<String> {
        let output = self.cli(args).output()?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if !output.status.success() {
            bail!("perennial {} ended with {}\n{stdout}{stderr}", args.join(" "), output.status);
        }
        Ok(stdout.into_owned())
    }

    /// Pids of all executors, in order: those below the TaskManagers, and those that have outlived theirs.
    pub fn executors(&self) -> Vec<u32> {
        let below = self.taskmanagers.iter().flatten().flat_map(|process| crate::descendants(process.pid()));
        let mut all: Vec<u32> = below.chain(crate::faults::recorded(&self.dir)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let executors = self.executors();
        self.taskmanagers.clear();
        self.jobmanagers.clear();
        executors.iter().copied().for_each(crate::faults::end);
        // The directory is removed next, here or by its owner. A killed executor can still finish a write to it.
        let _ = wait_for("the job processes to exit", EXIT_LIMIT, || {
            executors.iter().all(|pid| crate::process::has_exited(*pid)).then_some(()).context("some are still running")
        });
        if std::thread::panicking() || self.keep {
            eprintln!("the cluster's directory is kept: {}", self.dir.display());
        } else if self.is_temporary {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_gets_only_its_name_addresses_directory_and_slots() -> Result<()> {
        let cluster = ClusterBuilder::new("true").attended().prepare()?;
        let command = cluster.command("taskmanager", "tm-1")?;
        let keys = command.get_args().filter_map(|argument| Some(argument.to_str()?.split_once('=')?.0));
        let allowed = [".resource-id", "host", "address", ".peers", ".working-dir", ".numberOfTaskSlots"];
        let (expected, others): (Vec<_>, Vec<_>) = keys.partition(|key| allowed.iter().any(|end| key.ends_with(end)));
        assert!(!expected.is_empty() && others.is_empty(), "{others:?}");
        Ok(())
    }
}
