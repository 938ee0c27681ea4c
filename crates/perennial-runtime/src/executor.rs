//! The role `exec`: runs a job's subtasks for one TaskManager, in a process of its own.
//!
//! One owner thread holds everything and takes one event at a time: a command, a task's change of state, a TaskManager that
//! connects or goes. Slot threads run the tasks and know nothing of this. The TaskManager is a visitor: while none is
//! connected the tasks go on, and the next one is told in the [`Hello`] what became of each execution. Only when
//! nobody has come for `executor.orphan-timeout`, or nobody can because its socket was removed, the executor cancels its tasks and ends.

mod busy_time;
mod checkpoints;
mod control;
mod deploy;
mod drops;
mod executions;
mod leaderless;
mod output;
mod relayed;
mod samples;
mod stuck;
mod task_executor;

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, channel};
use std::time::{Duration, Instant};

use perennial_exchange::Network;
use perennial_rpc::executor::{
    ExecutorAction, ExecutorSpec, FromExecutor, Hello, JobNames, ToExecutor, write_from_executor,
};
use perennial_rpc::taskmanager::{CheckpointReport, CommandError, ExecutionReport};
use perennial_security::{Members, SecurityError};
use perennial_state::Purger;
use perennial_storage::StorageResolver;
use perennial_types::config::{SetError, options};
use perennial_types::{ARTIFACT_PROTOCOL, Fence, with_port};

use self::leaderless::Leadership;
use self::output::RollingOutput;
use self::relayed::{Relayed, Retries};
use self::stuck::Watch;
pub(crate) use self::task_executor::{About, StartSlot, TaskExecutor};
use crate::ExecutableJob;
use crate::lease::Leases;
use crate::settings::{TaskSettings, configuration};
use crate::slot::{Slot, TaskEvent};
use crate::state_memory::StateMemory;
use crate::upload::{Taken, Uploaded, Uploads};

/// How often counters are told, and the output file and the orphan timeout are looked at.
const TICK: Duration = Duration::from_secs(1);

/// Most tasks in one message about their metrics: it shares a stream with heartbeats, which are not to wait for it.
const PROGRESS_TASKS_MAX: usize = 128;

/// Longest write to a TaskManager, unless `heartbeat.timeout` is longer; one that does not read for so long is given up, the next is told all again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Data ports tried from a fixed first one, for the executors of as many jobs on one TaskManager.
const DATA_PORTS: u16 = 128;

/// Why an executor ended otherwise than by being told to.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    /// An option of the job is wrong.
    #[error("the job's options are invalid")]
    Config(#[source] SetError),
    /// The control socket cannot be made.
    #[error("cannot listen on {path}, the socket through which the TaskManager controls the job's process")]
    Socket {
        /// Its path.
        path: String,
        /// Why.
        source: std::io::Error,
    },
    /// The data port cannot be had.
    #[error(
        "cannot listen on {address} for data from other TaskManagers (check `taskmanager.bind-host`, \
         `taskmanager.data.port`)"
    )]
    DataPort {
        /// Address and first port.
        address: String,
        /// Why.
        source: std::io::Error,
    },
    /// Executors are to speak TLS, and there is no certificate for it.
    #[error("cannot set up TLS for the data exchange with other TaskManagers")]
    Security(#[source] SecurityError),
    /// The system gave no thread.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
    /// Nobody asked for this executor any more.
    #[error("no TaskManager connected for {} s (`executor.orphan-timeout`), so the job's process cancelled its \
        tasks", .0.as_secs())]
    Orphaned(Duration),
    /// Its socket is gone, with the TaskManager's directory.
    #[error(
        "the control socket {path} was removed, so no TaskManager can connect; the job's process cancelled its \
        tasks"
    )]
    Unreachable {
        /// Path of the control socket.
        path: String,
    },
}

/// What the owner thread hears.
pub(crate) enum Event {
    Task(TaskEvent),
    Taken(Box<Taken>),
    Uploaded(Uploaded),
    /// A sink has taken or dropped a lease, or needs a confirmation.
    LeasesChanged,
    Connected {
        connection: u64,
        stream: UnixStream,
    },
    /// The connection reads on when `taken` was sent to: one command at a time.
    Command {
        connection: u64,
        command: ToExecutor,
        taken: SyncSender<()>,
    },
    Disconnected {
        connection: u64,
        reason: String,
    },
}

impl From<TaskEvent> for Event {
    fn from(event: TaskEvent) -> Self {
        Self::Task(event)
    }
}

impl From<Taken> for Event {
    fn from(taken: Taken) -> Self {
        Self::Taken(Box::new(taken))
    }
}

impl From<Uploaded> for Event {
    fn from(uploaded: Uploaded) -> Self {
        Self::Uploaded(uploaded)
    }
}

/// Serves TaskManagers on the socket of `spec` until one says [`ExecutorAction::Stop`] and the tasks have ended.
pub fn run(spec: &ExecutorSpec, job: &ExecutableJob) -> Result<(), ExecutorError> {
    let config = configuration(&spec.config).map_err(ExecutorError::Config)?;
    let settings = TaskSettings::new(&config);
    let leadership = Leadership::default();
    let mut resolver = StorageResolver::new(&config);
    let mut uploader = None;
    if let Some(socket) = spec.relay.clone() {
        let retries = Retries::new(Arc::clone(&leadership.is_awaited));
        let interval = config.checkpointing_interval().unwrap_or_default();
        uploader = Some(relayed::uploader(socket.clone(), interval, retries.clone()));
        resolver = resolver.with_cluster(Relayed { socket, retries });
    }
    let resolver = resolver.with_staging(spec.staging_dir.clone(), uploader);
    let data = bind_data_port(spec)?;
    let data_port = data.local_addr().map(|address| address.port()).unwrap_or_default();
    let socket_error = |source| ExecutorError::Socket { path: spec.socket.display().to_string(), source };
    let _ = std::fs::remove_file(&spec.socket);
    let control = UnixListener::bind(&spec.socket).map_err(socket_error)?;
    let socket = inode(&spec.socket);

    let (events, heard) = channel();
    control::accept(control, events.clone()).map_err(ExecutorError::Thread)?;
    let members = Members::of_data(&config).map_err(ExecutorError::Security)?.map(Arc::new);
    let timeout = config.get(&options::HEARTBEAT_TIMEOUT);
    let network = Network::start(data, spec.job, spec.taskmanager.clone(), settings.writer.credit, members, timeout)
        .map_err(ExecutorError::Thread)?;
    let about = About {
        id: spec.job,
        cluster: spec.cluster,
        job: job.clone(),
        taskmanager: spec.taskmanager.clone(),
        config: Arc::new(spec.config.clone()),
        resolver: resolver.clone(),
        memory: StateMemory::new(spec.state.clone()),
    };
    let _purger = Purger::start().map_err(ExecutorError::Thread)?;
    let uploads = Uploads::new(events.clone(), resolver);
    let wake = events.clone();
    let leases = Leases::new(config.get(&options::SINK_FENCING), move || _ = wake.send(Event::LeasesChanged));
    let start_slot = Box::new(move |name: &str| Slot::start(name, settings, events.clone()));
    let mut tasks = TaskExecutor::new(about, settings, Some(network), uploads, start_slot);
    tasks.leases = Some(Arc::clone(&leases));
    Executor {
        spec,
        tasks,
        data_port,
        fence: Fence::default(),
        stale_commands: 0,
        peer: None,
        leadership,
        leases,
        leases_due: None,
        last_contact: Instant::now(),
        write_timeout: timeout.max(WRITE_TIMEOUT),
        orphan_timeout: config.get(&options::EXECUTOR_ORPHAN_TIMEOUT),
        socket,
        abandoned: None,
        output: RollingOutput::of_this_process(config.get(&options::TASKMANAGER_STDOUT_MAX_SIZE)),
        watch: Watch::default(),
    }
    .serve(&heard)
}

/// The data port asked for, or the first free one of those behind it.
fn bind_data_port(spec: &ExecutorSpec) -> Result<TcpListener, ExecutorError> {
    let tries = if spec.data_port == 0 { 1 } else { DATA_PORTS };
    let mut last = None;
    for port in (0..tries).map_while(|step| spec.data_port.checked_add(step)) {
        match TcpListener::bind(with_port(&spec.bind_host, port)) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = Some(error),
        }
    }
    let address = with_port(&spec.bind_host, spec.data_port);
    Err(ExecutorError::DataPort { address, source: last.unwrap_or_else(|| std::io::ErrorKind::AddrInUse.into()) })
}

/// The file at a path, whatever it is called later.
fn inode(path: &Path) -> Option<u64> {
    std::fs::symlink_metadata(path).ok().map(|file| file.ino())
}

struct Executor<'a> {
    spec: &'a ExecutorSpec,
    tasks: TaskExecutor,
    data_port: u16,
    /// Highest token of a command.
    fence: Fence,
    /// Commands refused because of it.
    stale_commands: u64,
    /// The TaskManager connected last.
    peer: Option<(u64, UnixStream)>,
    leadership: Leadership,
    leases: Arc<Leases>,
    leases_due: Option<Instant>,
    last_contact: Instant,
    orphan_timeout: Duration,
    write_timeout: Duration,
    /// The file that TaskManagers connect to.
    socket: Option<u64>,
    /// Why it ends though nobody said so.
    abandoned: Option<ExecutorError>,
    output: RollingOutput,
    watch: Watch,
}

impl Executor<'_> {
    fn serve(mut self, heard: &Receiver<Event>) -> Result<(), ExecutorError> {
        let mut next_tick = Instant::now() + TICK;
        loop {
            let due = [self.leadership.due(), self.tasks.watermark_groups.due(), self.leases_due];
            let wake = due.into_iter().flatten().fold(next_tick, Instant::min);
            match heard.recv_timeout(wake.saturating_duration_since(Instant::now())) {
                Ok(event) => self.apply(event),
                // The sender of the tasks lives on, so only the clock ends the wait without an event.
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                    if Instant::now() >= next_tick {
                        next_tick = Instant::now() + TICK;
                        self.tick();
                    }
                }
            }
            self.let_nobody_wait();
            self.renew_leases();
            for report in self.tasks.watermark_groups.take_reports(self.spec.job, Instant::now()) {
                self.tell(&FromExecutor::GroupWatermark(report));
            }
            let silent = self.last_contact.elapsed();
            if silent > self.orphan_timeout {
                self.abandon(ExecutorError::Orphaned(silent));
            }
            if self.tasks.has_stopped() {
                self.tasks.join_slots();
                if self.is_reachable() {
                    let _ = std::fs::remove_file(&self.spec.socket);
                }
                return self.abandoned.map_or(Ok(()), Err);
            }
        }
    }

    fn renew_leases(&mut self) {
        if self.leases_due.is_some_and(|due| due <= Instant::now()) {
            let (request, due) = self.leases.poll(self.spec.job);
            self.leases_due = due;
            if let Some(request) = request {
                self.tell(&FromExecutor::Lease(request));
            }
        }
    }

    /// Nobody will say that it should end.
    fn abandon(&mut self, why: ExecutorError) {
        if !self.tasks.stopping {
            self.abandoned = Some(why);
            self.tasks.stop();
        }
    }

    /// Whether TaskManagers find its socket. Another executor may have taken the path.
    fn is_reachable(&self) -> bool {
        inode(&self.spec.socket) == self.socket
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Task(event) => self.tasks.on_task(&event),
            Event::Taken(taken) => self.tasks.on_taken(*taken),
            Event::Uploaded(uploaded) => self.tasks.on_uploaded(uploaded),
            Event::LeasesChanged => self.leases_due = Some(Instant::now()),
            Event::Connected { connection, stream } => self.on_connected(connection, stream),
            Event::Command { connection, command, taken } => {
                if self.peer.as_ref().is_some_and(|(current, _)| *current == connection) {
                    self.on_command(command);
                }
                // The reader has gone with its connection: nobody waits.
                let _ = taken.send(());
            }
            Event::Disconnected { connection, reason } => {
                if self.peer.as_ref().is_some_and(|(current, _)| *current == connection) {
                    tracing::warn!("the TaskManager's connection ended: {reason}");
                    self.peer = None;
                }
            }
        }
        self.pass_on();
    }

    fn on_connected(&mut self, connection: u64, stream: UnixStream) {
        self.last_contact = Instant::now();
        if let Err(error) = stream.set_write_timeout(Some(self.write_timeout)) {
            tracing::warn!("the job's process cannot set up a connection from its TaskManager: {error}");
            return;
        }
        if let Some((_, old)) = self.peer.replace((connection, stream)) {
            // Ends the old connection's reader; it may have ended already.
            let _ = old.shutdown(std::net::Shutdown::Both);
        }
        self.tell(&FromExecutor::Hello(Hello {
            protocol: ARTIFACT_PROTOCOL,
            job: self.spec.job,
            pid: std::process::id(),
            data_port: self.data_port,
            fence: self.fence,
            executions: self.tasks.executions.reports().collect(),
            stale_commands: self.stale_commands,
            names: JobNames::from(&*self.tasks.about.job.graph),
            uses_relay: self.spec.relay.is_some(),
            has_leases: self.leases.are_enforced(),
        }));
    }

    fn on_command(&mut self, ToExecutor { fence, id, action }: ToExecutor) {
        self.last_contact = Instant::now();
        if let ExecutorAction::Heartbeat { leaderless } = action {
            if leaderless {
                return self.leadership.lost();
            }
            return self.leadership.found();
        }
        // Needs no fence: a new leader respects the grants of earlier ones.
        if let ExecutorAction::Lease(grant) = &action {
            return self.leases.grant(grant);
        }
        // Needs no fence: a stale minimum affects no result, and lapses.
        if let ExecutorAction::GroupWatermark(remote) = &action {
            return self.tasks.watermark_groups.set_remote(remote, Instant::now());
        }
        let result = if self.fence.admit(fence) {
            self.tasks.obey(action)
        } else {
            self.stale_commands += 1;
            tracing::warn!(
                "a command from a former leading JobManager was refused: its fencing token {fence} is older than the \
                 current token {}",
                self.fence
            );
            Err(CommandError::Stale { seen: self.fence })
        };
        self.pass_on();
        self.tell(&FromExecutor::Answer { id, result });
    }

    /// Tells what there is to say of the tasks; failures are in the output of this process, too.
    fn pass_on(&mut self) {
        for message in self.tasks.take_said() {
            match &message {
                FromExecutor::Execution(ExecutionReport { attempt, failure: Some(failure), .. }) => {
                    tracing::error!("task attempt {attempt} failed: {failure}");
                }
                FromExecutor::Checkpoint(CheckpointReport { attempt, checkpoint, result: Err(reason), .. }) => {
                    tracing::warn!("cannot take checkpoint {checkpoint} of task attempt {attempt}: {reason}");
                }
                _ => {}
            }
            self.tell(&message);
        }
    }

    fn tick(&mut self) {
        self.output.roll_if_full();
        self.tell_of_stuck_tasks();
        self.tasks.about.memory.watch();
        if self.peer.is_none() && !self.is_reachable() {
            self.abandon(ExecutorError::Unreachable { path: self.spec.socket.display().to_string() });
        }
        let mut progress = self.tasks.executions.progress(Instant::now(), &self.watch);
        loop {
            let rest = progress.split_off(progress.len().min(PROGRESS_TASKS_MAX));
            // Also without any: the TaskManager takes silence for a process that stands still.
            self.tell(&FromExecutor::Progress(progress));
            if rest.is_empty() {
                return;
            }
            progress = rest;
        }
    }

    /// Sends to the TaskManager if one is there. What is lost with a connection is told again in the next [`Hello`].
    fn tell(&mut self, message: &FromExecutor) {
        if let Some((_, stream)) = &mut self.peer
            && let Err(error) = write_from_executor(stream, message)
        {
            tracing::warn!("cannot notify the TaskManager: {error}");
            let _ = stream.shutdown(std::net::Shutdown::Both);
            self.peer = None;
        }
    }
}
