//! Plays one scenario and writes its evidence: set-up, baseline, steps, heal, drain.
//!
//! One thread plays. Whenever it waits it also mends the faults whose time is over, and looks for Ctrl-C, the time-out and processes
//! that have ended by themselves.

mod claims;
mod commands;
mod containers;
mod deploy;
mod faults;
mod health;
mod script;
mod steps;
mod targets;
mod user_check;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use perennial_client::{Client, Prepared, query};
use perennial_cluster::Held;
use perennial_commands::args::{ChaosRun, Global};
use perennial_examples::verified_sums::Sums;
use perennial_types::config::options;
use perennial_types::frozen_text::FailureCause;
use perennial_types::{JobId, JobStatus, PlanRequest};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use self::claims::Claims;
use self::deploy::Rollout;
use self::faults::Active;
use crate::backend::{Backend, Compose, Driver, Node, Processes, Script};
use crate::check::Comparison;
use crate::clients::Clients;
use crate::evidence::{EXPECTED, PARTS, Phase, Stop, What};
use crate::job::Job;
use crate::journal::Journal;
use crate::scenario::{Condition, Load, Scenario, Step};
use crate::shell::Program;
use crate::store::Store;
use crate::watch::{self, Member};
use crate::{Random, console, doctor, parts};

/// The job runs for at least so long before the first fault.
const BASELINE: Duration = Duration::from_secs(1);

/// Time to plan the job of the clients, and to upload it.
const SUBMIT_LIMIT: Duration = Duration::from_secs(30);

/// Time for the clients to cancel their job when a run ends early.
const LAST_REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// All that one run is given.
#[derive(Clone, Copy)]
pub(crate) struct Plan<'a> {
    pub(crate) scenario: &'a Scenario,
    /// The options of `scenario` that come from the user's configuration.
    pub(crate) user_options: &'a BTreeMap<String, String>,
    pub(crate) seed: u64,
    pub(crate) job: &'a Job,
    pub(crate) options: &'a ChaosRun,
    pub(crate) global: &'a Global,
    /// Where the evidence goes.
    pub(crate) directory: &'a Path,
    /// Whether each phase and fault is printed.
    pub(crate) is_told: bool,
}

/// Dropped, it heals a cluster that outlives it. Its fields then end all that it has started, in their order.
struct Play<'a> {
    plan: Plan<'a>,
    load: Load,
    /// The working directory of processes and scripts.
    scratch: &'a Path,
    journal: Journal,
    random: Random,
    watchers: JoinSet<()>,
    /// The clients, and the task of their writer.
    clients: Option<(Clients, JoinSet<()>)>,
    /// Scripts that have ended, with what they have left in the background.
    programs: Vec<Program>,
    backend: Backend,
    store: Store,
    /// The job with the file sink.
    files: Option<JobId>,
    /// The processes as they were named at the baseline.
    jobmanagers: BTreeSet<String>,
    taskmanagers: BTreeSet<String>,
    /// TaskManagers that are registered in a whole cluster.
    registered: usize,
    variables: BTreeMap<String, Vec<Node>>,
    active: Vec<Active>,
    claims: Claims,
    rollout: Rollout,
    /// When a fault last began or ended. Answers to earlier questions may be outdated.
    changed: Instant,
    /// When the rate of the input changed, until the job has caught up.
    rate_changed: Option<Instant>,
    /// Restarts of the job when the last fault began.
    restarts: u32,
    /// A fault has hit tasks since the cluster was last whole.
    may_restart: bool,
    /// A task may find a damaged file at any later time, and restart.
    has_damaged_state: bool,
    /// The scripts of `background`. Each is `None` once it has ended.
    background: Vec<Option<Program>>,
    /// The point at which a JobManager is meant to abort.
    armed: Option<String>,
    deadline: Instant,
    /// When the memory was last noted.
    sampled: Instant,
}

/// Fails only if no evidence can be written. Needs a tokio runtime with threads of its own.
pub(crate) fn play(plan: Plan<'_>) -> Result<()> {
    let journal = Journal::create(plan.directory)?;
    let played = catch_unwind(AssertUnwindSafe(|| play_in_scratch(plan, &journal)));
    let played =
        played.unwrap_or_else(|_| Err(Stop::Harness("`perennial chaos` panicked (internal error)".to_owned())));
    let broken = journal.now().broken.clone();
    match played {
        // Ctrl-C also makes the runs without faults fail.
        Err(Stop::Harness(_)) if console::is_interrupted() => {
            journal.record(What::Stopped(Stop::Inconclusive("interrupted".to_owned())));
        }
        Err(stop) => journal.record(What::Stopped(stop)),
        Ok(()) => {}
    }
    broken.map_or(Ok(()), |broken| Err(anyhow::anyhow!(broken)))
}

fn play_in_scratch(plan: Plan<'_>, journal: &Journal) -> Result<(), Stop> {
    doctor::admit(plan.scenario, plan.options).map_err(|why| Stop::Skipped(format!("{why:#}")))?;
    let scratch =
        tempfile::Builder::new().prefix("perennial-chaos-").tempdir().context("cannot create a temporary directory")?;
    if plan.job.sql().is_some() && plan.options.workload.check.is_none() {
        return script::play(plan, scratch.path(), journal);
    }
    let (load, records) = play_phases(plan, scratch.path(), journal)?;
    plan.tell(journal, "computing the expected results");
    let Some(script) = &plan.options.workload.check else { return write_expected(plan, &load, records) };
    let reference = plan.directory.join("expected-first.txt");
    plan.job.write_expected(&load, records, &reference)?;
    journal.record(user_check::run(script, plan.directory, &reference, records)?);
    Ok(())
}

/// Returns the load at the end of the run, and the length of the input. The cluster is gone afterwards.
fn play_phases(plan: Plan<'_>, scratch: &Path, journal: &Journal) -> Result<(Load, u64), Stop> {
    plan.tell(
        journal,
        if plan.options.cluster.is_empty() { "starting the cluster" } else { "connecting to the cluster" },
    );
    let played = Play::new(plan, scratch, journal).map_err(Stop::from).and_then(|mut play| {
        let records = play.all_phases()?;
        Ok((play.load.clone(), records))
    });
    let kept = keep_logs(scratch, &plan.directory.join("logs"));
    let played = played?;
    kept.context("cannot save the logs")?;
    Ok(played)
}

fn keep_logs(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.path().extension().is_some_and(|extension| extension == "log") {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// A job that is its own reference runs twice.
fn write_expected(plan: Plan<'_>, load: &Load, records: u64) -> Result<(), Stop> {
    let file = plan.directory.join(EXPECTED);
    if !plan.job.is_its_own_reference() {
        return Ok(plan.job.write_expected(load, records, &file)?);
    }
    let job = plan.job.clone().without_own_sinks();
    let expected = job.run_locally(load, records)?;
    require_deterministic(plan, &expected, &job.run_locally(load, records)?)?;
    Ok(fs::write(file, expected).context("cannot write the recorded test data")?)
}

/// If two outputs without faults differ, a difference under faults proves nothing.
fn require_deterministic(plan: Plan<'_>, first: &str, second: &str) -> Result<(), Stop> {
    let witness = Comparison { at_least_once: false, ..plan.job.comparison(plan.options) }
        .with(first)
        .difference([((), second)])
        .witness(|()| String::new(), |_| String::new());
    if witness.is_none() {
        return Ok(());
    }
    for (name, lines) in [("expected-first.txt", first), ("expected-again.txt", second)] {
        fs::write(plan.directory.join(name), lines).context("cannot write the recorded test data")?;
    }
    let advice = match plan.job.sql() {
        Some(_) => {
            "Avoid random datagen fields, processing time and late rows, or validate the results with your own \
             script (--check SCRIPT)"
        }
        None => {
            "For running aggregates, use `Verifier::source_by_key` or --upsert-key. To allow rounding differences, \
             use --tolerance. To validate the results with your own script, use --check"
        }
    };
    Err(Stop::Inconclusive(format!(
        "two runs without faults give different results, so the job depends on a clock, on randomness or on the order of its input; \
         compare expected-first.txt with expected-again.txt. {advice}"
    )))
}

impl Plan<'_> {
    /// Prints a line of progress.
    fn tell(&self, journal: &Journal, text: &str) {
        if self.is_told {
            eprintln!("{:7.1} s  {text}", journal.us() as f64 / 1e6);
        }
    }
}

impl<'a> Play<'a> {
    fn new(plan: Plan<'a>, scratch: &'a Path, journal: &Journal) -> Result<Self> {
        let (options, file, today) = (plan.options, &plan.scenario.file, std::env::current_exe()?);
        fs::create_dir(scratch.join("bin"))?;
        std::os::unix::fs::symlink(&today, scratch.join("bin/perennial"))?;
        let backend = match Script::of(options.backend) {
            _ if Compose::is_chosen(options) => Backend::Compose(Compose::open(plan.scenario, options, scratch)?),
            _ if !options.cluster.is_empty() => {
                Backend::Driver(Driver::given(&options.cluster, options.driver.clone()))
            }
            Some(script) => Backend::Driver(Driver::up(script, &file.cluster, scratch)?),
            None => {
                let binary = options.released.as_ref().filter(|_| file.cluster.released).unwrap_or(&today);
                Backend::Processes(Box::new(Processes::prepare(plan.scenario, binary, scratch)?))
            }
        };
        let ip = match (options.listen, &backend) {
            (Some(ip), _) => ip,
            (None, Backend::Compose(compose)) => own_address_toward(&compose.host()?)?,
            (None, Backend::Driver(driver)) => match own_address_toward(&driver.host)? {
                ip if ip.is_loopback() => own_address_toward_taskmanagers(&driver.endpoints).unwrap_or(ip),
                ip => ip,
            },
            (None, Backend::Processes(_)) => Ipv4Addr::LOCALHOST.into(),
        };
        let load = Load { rate: options.workload.rate.unwrap_or(file.load.rate), ..file.load.clone() };
        let store = Store::start(ip, load.rate, journal)?;
        plan.job.sql().and_then(|sql| sql.input_rows).into_iter().for_each(|rows| store.spread(rows));
        Ok(Self {
            plan,
            scratch,
            journal: journal.clone(),
            random: Random::new(plan.seed),
            watchers: JoinSet::new(),
            clients: None,
            programs: Vec::new(),
            backend,
            store,
            load,
            files: None,
            jobmanagers: BTreeSet::new(),
            taskmanagers: BTreeSet::new(),
            registered: 0,
            variables: BTreeMap::new(),
            active: Vec::new(),
            claims: Claims::default(),
            rollout: Rollout::default(),
            changed: Instant::now(),
            rate_changed: None,
            restarts: 0,
            may_restart: false,
            has_damaged_state: false,
            background: Vec::new(),
            armed: None,
            deadline: Instant::now() + Duration::from_millis(file.timeout.most_ms),
            sampled: Instant::now(),
        })
    }

    /// Gives the number of records of the input.
    fn all_phases(&mut self) -> Result<u64, Stop> {
        // A failure before the first fault makes the run inconclusive, unless cluster and graph are themselves what is tested.
        let is_under_test = self.has_generated_job();
        let unsteady = |stop| {
            if !is_under_test && let Stop::Failed(why) = stop {
                let hint = match FailureCause::decode(&why) {
                    Some(FailureCause::VerifierUnreachable) => "; specify this machine's address with --listen",
                    _ => "",
                };
                Stop::Inconclusive(format!("the run failed before the first fault: {why}{hint}"))
            } else {
                stop
            }
        };
        self.set_up().and_then(|()| self.baseline()).map_err(unsteady)?;
        self.journal.record(What::Phase(Phase::Faults));
        self.steps(&self.plan.scenario.steps)?;
        self.heal()?;
        self.drain()
    }

    /// A generated job is known to be correct, so the cluster is to blame if it does not start or end.
    fn has_generated_job(&self) -> bool {
        self.load.graph.is_some() && self.plan.options.workload.job.is_none()
    }

    fn is_given(&self) -> bool {
        matches!(&self.backend, Backend::Driver(driver) if driver.is_given())
            || matches!(&self.backend, Backend::Compose(compose) if compose.is_given())
    }

    fn set_up(&mut self) -> Result<(), Stop> {
        self.check_cluster_size()?;
        let setup = &self.plan.scenario.file.cluster;
        if let Some(script) = &setup.before {
            self.script(script)?.context("the scenario's `before` script failed")?;
        }
        if let Backend::Processes(processes) = &mut self.backend {
            processes.start()?;
        }
        let members =
            self.backend.endpoints().iter().map(|endpoint| Member::at(endpoint)).collect::<Result<Vec<_>>>()?;
        let poll = self.plan.scenario.file.poll_interval();
        let reads_health = |step: &&Step| matches!(step, Step::Wait(Condition::Progress | Condition::Healthy));
        for member in &members {
            if self.plan.scenario.all_steps().iter().any(reads_health) {
                self.watchers.spawn(watch::health(member.clone(), self.journal.clone()));
            }
            self.watchers.spawn(watch::group(member.clone(), self.journal.clone(), poll));
            self.watchers.spawn(watch::tell_ui(member.endpoint.clone(), self.journal.clone()));
        }
        self.watchers.spawn(watch::job(members.clone(), self.journal.clone(), poll));
        self.jobmanagers = self.wait("every JobManager to know a leader", |_, now| {
            let led = now.views.values().filter(|view| view.leader.is_some());
            let names: BTreeSet<String> = led.map(|view| view.member.clone()).collect();
            anyhow::ensure!(
                names.len() == members.len(),
                "only {} of {} JobManagers know which one is the leader",
                names.len(),
                members.len()
            );
            Ok(names)
        })?;
        if let Some(endpoint) = members.last().filter(|_| self.plan.is_told && !self.is_given()) {
            self.plan.tell(&self.journal, &format!("web UI: http://{}/ui/cluster", endpoint.endpoint));
        }
        let slots = self.wait_for_taskmanagers(&members)?;
        self.expect_empty_sink()?;
        self.plan.tell(&self.journal, "submitting the job");
        self.submit(None)?;
        self.submit_files()?;
        if self.load.clients {
            self.start_clients(&members, slots)?;
        }
        Ok(())
    }

    /// A job that is submitted earlier would be placed on the first TaskManager alone. Gives the slots of all.
    fn wait_for_taskmanagers(&mut self, members: &[Member]) -> Result<u32, Stop> {
        let wanted = match &self.backend {
            Backend::Compose(compose) => compose.taskmanager_count(),
            _ if self.is_given() => 0,
            _ => usize::from(self.plan.scenario.file.cluster.taskmanagers),
        };
        let member = members.first().context("there is no JobManager")?;
        self.wait_unlocked("all TaskManagers to register", |_| {
            let known = Handle::current().block_on(member.ask(query::TaskManagers)).context("no JobManager answers")?;
            anyhow::ensure!(known.len() >= wanted, "only {} of {wanted} TaskManagers have registered", known.len());
            Ok(known.iter().map(|taskmanager| taskmanager.slots).sum())
        })
    }

    fn start_clients(&mut self, members: &[Member], slots: u32) -> Result<()> {
        // The job wants far more slots than there are, because a cluster that already runs may grow.
        let parallelism = (options::PARALLELISM_DEFAULT.key.to_owned(), (4 * slots + 16).min(32_768).to_string());
        // A job with checkpoints could not be restored from a backup before its first one.
        let config = BTreeMap::from([parallelism, (options::CHECKPOINTING_INTERVAL.key.to_owned(), "0".to_owned())]);
        let request = PlanRequest { job: Some("idle".to_owned()), args: Vec::new(), config };
        let prepared = Handle::current().block_on(Prepared::new(&std::env::current_exe()?, request, SUBMIT_LIMIT))?;
        Handle::current().block_on(Client::new(&self.backend.endpoints(), SUBMIT_LIMIT)?.upload(&prepared.artifact))?;
        // Somebody's cluster lists only its newest ended jobs, so it gets few of ours.
        let pause = Duration::from_millis(if self.is_given() { 5000 } else { 100 });
        let (clients, mut writer) = (Clients::new(members, &self.journal), JoinSet::new());
        writer.spawn(clients.clone().write(prepared, pause));
        (0..members.len()).for_each(|member| _ = self.watchers.spawn(clients.clone().read_on(member)));
        self.clients = Some((clients, writer));
        Ok(())
    }

    fn baseline(&mut self) -> Result<(), Stop> {
        self.plan.tell(&self.journal, "waiting for the first checkpoints");
        self.wait_checkpoints(2)?;
        self.wait("the job to process a record", |play, now| {
            // A user's job or a window may have no result until its input ends.
            let has_rare_results = play.plan.options.workload.job.is_some() || play.load.graph.is_some();
            (now.prepared_bytes > 0 || (now.has_records && has_rare_results))
                .then_some(())
                .context("no record was processed")
        })?;
        self.journal.record(What::Phase(Phase::Baseline));
        let begun = Instant::now();
        self.wait_checkpoints(2)?;
        self.sleep(BASELINE.saturating_sub(begun.elapsed()))?;
        let seen = self.wait_running()?;
        self.registered = seen.registered.len();
        self.taskmanagers = seen.registered.into_keys().collect();
        self.identify_containers();
        Ok(())
    }

    /// Ends the input, and waits until all output is committed.
    fn drain(&mut self) -> Result<u64, Stop> {
        self.plan.tell(&self.journal, "the faults are over; waiting for the job to finish");
        self.stop_clients()?;
        self.journal.record(What::Phase(Phase::Drain));
        let reads_numbers = !self.journal.now().has_wrapper;
        let records = self.store.end(self.load.records, Sums::new(self.load.keys, self.load.every).round());
        if reads_numbers {
            self.journal.record(What::Input(records));
        }
        let mut bytes = 0;
        // The job has its time anew whenever its output grows.
        while let Some(more) = self.wait("the job to finish", |_, now| {
            let status = now.seen.as_ref().context("no JobManager has answered")?.status;
            anyhow::ensure!(status == JobStatus::Finished || now.prepared_bytes > bytes, "it is {status}");
            Ok((status != JobStatus::Finished).then_some(now.prepared_bytes))
        })? {
            bytes = more;
        }
        if let Some(job) = self.files {
            self.stop_files(job)?;
            parts::collect(&self.scratch.join("files"), &self.plan.directory.join(PARTS))?;
        }
        if self.has_generated_job() && self.load.parse_graph()?.is_some_and(|graph| graph.has_upserts()) {
            let rows = Vec::from_iter(self.journal.now().upserts.iter().map(|(key, (_, value))| (*key, *value)));
            self.journal.record(What::UpsertTable { records, rows });
        }
        self.collect_sink()?;
        self.journal.record(What::Phase(Phase::Finished));
        Ok(records)
    }

    fn stop_clients(&mut self) -> Result<(), Stop> {
        let Some((clients, mut writer)) = self.clients.take() else { return Ok(()) };
        clients.stop();
        self.wait("the response to the test clients' last request", |_, _| {
            writer.try_join_next().map(drop).context("no response yet")
        })
    }
}

impl Drop for Play<'_> {
    fn drop(&mut self) {
        if self.is_given() {
            _ = self.mend(|_, _| true, Held::IsReset);
            if let Some((clients, mut writer)) = self.clients.take() {
                clients.stop();
                _ = Handle::current()
                    .block_on(async { tokio::time::timeout(LAST_REQUEST_LIMIT, writer.join_next()).await });
            }
            self.cancel_own_jobs();
        }
    }
}

/// A port on loopback may be published by a container, whose tasks do not reach this machine's loopback.
fn own_address_toward_taskmanagers(endpoints: &[String]) -> Option<IpAddr> {
    let ask = |endpoint: &String| Handle::current().block_on(Member::at(endpoint).ok()?.ask(query::TaskManagers));
    let is_remote = |host: &str| UdpSocket::bind((host, 0)).is_err();
    endpoints
        .iter()
        .find_map(ask)?
        .iter()
        .filter(|it| is_remote(&it.host))
        .find_map(|it| own_address_toward(&it.host).ok())
}

/// The address of this machine on the route to a host. Nothing is sent.
pub(crate) fn own_address_toward(host: &str) -> Result<IpAddr> {
    let toward = |any: &str| {
        UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((host, 9)).and_then(|()| socket.local_addr()))
    };
    let found = toward("0.0.0.0").or_else(|_| toward("::"));
    Ok(found
        .with_context(|| {
            format!("cannot detect the address at which `{host}` can reach this machine (specify it with --listen)")
        })?
        .ip())
}
