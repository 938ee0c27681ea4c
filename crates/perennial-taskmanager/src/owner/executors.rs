//! The executors of a TaskManager: started, adopted, stopped, and what they report.

use std::time::Duration;

use perennial_base::OnError;
use perennial_rpc::taskmanager::{
    CheckpointReport, CommandDone, CommandError, ExecutionReport, FromTaskManager, Registrar, StartExecutor,
};
use perennial_types::{ArtifactDigest, Declined, Fence, JobId, with_port};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::commands::ReplyTo;
use super::metrics::MeasuredExecutor;
use super::{ExecutorEvents, Owner};
use crate::executor::{ExecutorEvent, ExecutorFiles, ExecutorHandle, Order, Origin, Process, Supervisor, Surroundings};

/// Time executors have to end when the TaskManager stops them all. Shorter than what service managers and containers
/// give a process between asking and killing, which is ten seconds and more.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// A job's executor as the owner sees it.
#[derive(Debug)]
pub(super) struct Executor {
    pub(super) handle: ExecutorHandle,
    /// What it runs: artifact and structural hash.
    pub(super) identity: (ArtifactDigest, u64),
    pub(super) stage: Stage,
    /// Data port it was given; 0 when it took a free one.
    data_port: u16,
    /// What is measured of it; none before it takes commands.
    pub(super) measured: Option<MeasuredExecutor>,
    /// Whether it downloads runs through the relay while its tasks work.
    pub(super) uses_relay: bool,
    /// Whether its sinks have leases.
    pub(super) has_leases: bool,
    /// Whether this process has started it and has not given it tasks yet.
    pub(super) is_standby: bool,
}

/// How far an executor is.
#[derive(Debug)]
pub(super) enum Stage {
    /// An earlier TaskManager started it; it has not said hello yet.
    Adopting,
    /// It does not take commands yet.
    Starting {
        /// Who wants to know when it does.
        waiting: Vec<ReplyTo>,
    },
    /// It takes commands.
    Ready,
    /// It was told to end.
    Stopping {
        /// Who wants to know when it has.
        waiting: Vec<ReplyTo>,
        /// What to start then, and who wants to know.
        next: Option<(Box<StartExecutor>, Vec<ReplyTo>)>,
    },
}

impl Owner {
    /// Starts the task of a new executor. The answers follow.
    pub(super) fn spawn_executor(
        &mut self,
        job: JobId,
        start: StartExecutor,
        waiting: Vec<ReplyTo>,
    ) -> Result<(), String> {
        let data_port = self.free_data_port()?;
        let leader = self.registrar.leader().and_then(|(stream, _)| self.peers.get(&stream));
        let mut jobmanagers: Vec<String> = leader.map(|peer| peer.stream.address.clone()).into_iter().collect();
        jobmanagers
            .extend(self.dialled.iter().filter(|address| !jobmanagers.contains(address)).cloned().collect::<Vec<_>>());
        let identity = (start.artifact, start.structural_hash);
        let cluster = self.registrar.cluster();
        let handle = self.supervise(job, Origin::Start { start: Box::new(start), data_port, jobmanagers, cluster });
        self.executors.insert(
            job,
            Executor {
                handle,
                identity,
                stage: Stage::Starting { waiting },
                data_port,
                measured: None,
                uses_relay: false,
                has_leases: false,
                is_standby: true,
            },
        );
        Ok(())
    }

    fn supervise(&mut self, job: JobId, origin: Origin) -> ExecutorHandle {
        let events = ExecutorEvents { job, events: self.events.clone() };
        let surroundings = Surroundings {
            taskmanager: self.dir.id().clone(),
            settings: self.settings.clone(),
            cache: self.cache.clone(),
            staging_dir: self.dir.checkpoints(),
            relay: self.has_relay.then(|| self.dir.relay()),
            has_leader: self.has_leader.subscribe(),
            leave: self.leave.clone(),
        };
        let (supervisor, handle) = Supervisor::new(job, surroundings, self.files(job), events);
        self.tasks.spawn("executor", OnError::Report, async move {
            Box::pin(supervisor.run(origin)).await;
            Ok::<(), std::convert::Infallible>(())
        });
        handle
    }

    pub(super) fn files(&self, job: JobId) -> ExecutorFiles {
        ExecutorFiles::new(self.dir.executor(job), self.dir.output())
    }

    /// The lowest data port that no executor has, or 0 when the system is to choose.
    fn free_data_port(&self) -> Result<u16, String> {
        let first = self.settings.data_port;
        if first == 0 {
            return Ok(0);
        }
        let free = (first..=u16::MAX).find(|port| self.executors.values().all(|executor| executor.data_port != *port));
        free.ok_or_else(|| format!("no free data port at or above {first} (taskmanager.data.port)"))
    }

    /// Finds the executors that an earlier process has left. Those alive are adopted, the others were lost.
    pub(super) fn adopt_all(&mut self) {
        let entries = match std::fs::read_dir(self.dir.executors()) {
            Ok(entries) => entries,
            Err(error) => {
                error!(path = %self.dir.executors().display(), %error, "cannot find the job processes that this TaskManager started before its restart");
                return;
            }
        };
        for entry in entries.flatten() {
            let Some(job) = entry.file_name().to_str().and_then(|name| name.parse::<JobId>().ok()) else { continue };
            let files = self.files(job);
            let record = match files.read_record() {
                Ok(record) if record.job == job => record,
                Ok(record) => {
                    warn!(%job, other = %record.job, "removed the directory of a job's process, because its files describe the process of another \
                         job");
                    files.clean();
                    continue;
                }
                Err(error) => {
                    warn!(%job, %error, "a job's process never finished starting, so its directory is removed");
                    files.clean();
                    continue;
                }
            };
            let Some(process) = Process::adopt(record.pid, record.start_ticks) else {
                let words = files.last_lines();
                let cause = format!("ended while its TaskManager was down: {words}");
                warn!(%job, pid = record.pid, cause, "executor lost");
                self.ledger.executor_lost(job, cause, false);
                files.clean();
                continue;
            };
            if let Some(cluster) = record.cluster.filter(|_| self.registrar.cluster().is_none()) {
                self.registrar = Registrar::new(Some(cluster));
                // What an earlier process has followed binds this one too, as long as it commands the same executors.
                if let Some(epoch) = self.dir.epoch_followed(cluster) {
                    self.fence.admit(Fence { epoch, index: 0 });
                }
            }
            let identity = (record.artifact, record.structural_hash);
            let handle = self.supervise(job, Origin::Adopt { process: Box::new(process), record: Box::new(record) });
            self.executors.insert(
                job,
                Executor {
                    handle,
                    identity,
                    stage: Stage::Adopting,
                    data_port: 0,
                    measured: None,
                    uses_relay: false,
                    has_leases: false,
                    is_standby: false,
                },
            );
        }
        self.transfer.remove_all_but(&self.executors.keys().copied().collect::<Vec<_>>());
    }

    pub(super) fn is_adopting(&self) -> bool {
        self.executors.values().any(|executor| matches!(executor.stage, Stage::Adopting))
    }

    pub(super) fn executor(&mut self, job: JobId, event: ExecutorEvent) {
        match event {
            ExecutorEvent::Ready { data_port, executions, pid, names, uses_relay, has_leases } => {
                if let Some(executor) = self.executors.get_mut(&job) {
                    executor.measured = Some(MeasuredExecutor::new(pid, names));
                    executor.uses_relay = uses_relay;
                    executor.has_leases = has_leases;
                }
                self.ready(job, data_port, executions);
            }
            ExecutorEvent::Answer { ticket, result } => self.answered(ticket, result),
            ExecutorEvent::Execution(report) => self.execution(report),
            ExecutorEvent::Checkpoint(report) => self.checkpoint(report),
            ExecutorEvent::Progress(tasks) => {
                if let Some(measured) = self.measured(job) {
                    measured.note(&tasks);
                }
                self.report(FromTaskManager::Progress(tasks));
            }
            ExecutorEvent::GroupWatermark(report) => self.report(FromTaskManager::GroupWatermark(report)),
            ExecutorEvent::Lease(request) => self.request_lease(request),
            ExecutorEvent::Stale(more) => {
                self.stale_commands += more;
                warn!(%job, more, total = self.stale_commands, "a job's process refused commands from a JobManager \
                    that is no longer the leader");
            }
            ExecutorEvent::NotStarted { error } => {
                warn!(%job, %error, "cannot start the job's process");
                if let CommandError::Unfit(cause) = &error {
                    self.fitness.failed(cause.clone(), Instant::now());
                }
                let is_unfit = matches!(error, CommandError::Unfit(_));
                self.end(job, error);
                // Behind the answer, which is for the stream of the registration before.
                if is_unfit {
                    self.register_anew();
                }
            }
            ExecutorEvent::Lost { cause, own_doing } => {
                self.transfer.job(job).evict_unverified();
                let wanted = self.executors.get(&job).is_some_and(|e| !matches!(e.stage, Stage::Stopping { .. }));
                if wanted {
                    self.ledger.executor_lost(job, cause.clone(), own_doing);
                    self.report_lost(job, cause.clone(), own_doing);
                }
                self.ended(job, &cause);
            }
            ExecutorEvent::Gone => self.ended(job, "the job's process was stopped"),
        }
        self.register_postponed();
    }

    fn ready(&mut self, job: JobId, data_port: u16, executions: Vec<ExecutionReport>) {
        let Some(executor) = self.executors.get_mut(&job) else { return };
        executor.data_port = data_port;
        let data_address = with_port(&self.host, self.settings.port_told(data_port));
        let waiting = match &mut executor.stage {
            Stage::Stopping { .. } => return,
            stage => match std::mem::replace(stage, Stage::Ready) {
                Stage::Starting { waiting } => waiting,
                _ => Vec::new(),
            },
        };
        self.fitness.succeeded();
        self.ledger.executor_ready(job, data_address.clone());
        self.update_pulse();
        for reply in waiting {
            self.answer(reply, Ok(CommandDone::ExecutorReady { data_address: data_address.clone() }));
        }
        for report in executions {
            self.execution(report);
        }
    }

    fn execution(&mut self, mut report: ExecutionReport) {
        // A state that is known says nothing new, but what comes with it may: it was said while nobody was connected.
        let checkpoints = std::mem::take(&mut report.checkpoints);
        if let Some(failure) = report.failure.as_ref().filter(|_| report.unrecoverable) {
            report.unrecoverable = !self.transfer.job(report.job).can_restore_again(report.attempt.attempt, failure);
        }
        let is_new = self.ledger.record(report.clone());
        // A task says that it has no part in a checkpoint before it finishes, which would be taken for an answer.
        for report in checkpoints {
            self.checkpoint(report);
        }
        if let Some(failure) = report.failure.as_ref().filter(|_| is_new) {
            self.transfer.job(report.job).on_task_failed(failure);
            if !report.peer_lost {
                self.transfer.job(report.job).evict_unverified();
            }
        }
        if is_new {
            self.report_after_uploads(report);
        }
    }

    fn checkpoint(&mut self, report: CheckpointReport) {
        if matches!(report.result, Err(Declined::Failed(_))) {
            self.transfer.job(report.job).evict_unverified();
        }
        self.upload_and_forward(report);
    }

    pub(super) fn pass_on(&mut self, report: CheckpointReport) {
        self.transfer.job(report.job).state().batches.reported(&report);
        if self.ledger.checkpoint(report.clone()) && !self.is_stopping {
            self.report(FromTaskManager::Checkpoint(report));
        }
    }

    pub(super) fn changed(&mut self, report: ExecutionReport) {
        if report.state.is_terminal() {
            if let Some(measured) = self.measured(report.job) {
                measured.forget(report.attempt);
            }
            self.slots.ended(report.job, report.attempt);
            self.transfer.job(report.job).state().batches.ended(report.attempt);
        }
        if !self.is_stopping {
            self.report(FromTaskManager::Execution(report));
        }
    }

    /// An executor's task has ended.
    fn ended(&mut self, job: JobId, cause: &str) {
        self.end(job, CommandError::Failed(cause.to_owned()));
    }

    /// An executor's task has ended, with this for those who wait for its start.
    fn end(&mut self, job: JobId, error: CommandError) {
        self.slots.release(job);
        self.cancel_uploads(job);
        self.fail_tickets(job, &error.to_string());
        let Some(executor) = self.executors.remove(&job) else { return };
        self.update_pulse();
        match executor.stage {
            Stage::Starting { waiting } => {
                for reply in waiting {
                    self.answer(reply, Err(error.clone()));
                }
            }
            Stage::Stopping { waiting, next } => {
                self.ledger.forget(job);
                self.transfer.remove_job(job);
                for reply in waiting {
                    self.answer(reply, Ok(CommandDone::Done));
                }
                if let Some((start, waiting)) = next {
                    self.start_next(job, *start, waiting);
                }
            }
            Stage::Adopting | Stage::Ready => {}
        }
        if self.executors.is_empty()
            && let Some(done) = self.emptied.take()
        {
            // Whoever asked may have stopped waiting.
            _ = done.send(());
        }
    }

    fn start_next(&mut self, job: JobId, start: StartExecutor, waiting: Vec<ReplyTo>) {
        let refused = match self.is_stopping {
            true => Some("this TaskManager is shutting down".to_owned()),
            false => self.spawn_executor(job, start, waiting.clone()).err(),
        };
        if let Some(reason) = refused {
            for reply in waiting {
                self.answer(reply, Err(CommandError::Failed(reason.clone())));
            }
        }
    }

    /// Tells an executor to end, and answers when it has.
    pub(super) fn stop_one(
        &mut self,
        job: JobId,
        fence: Option<Fence>,
        grace: Option<Duration>,
        reply: Option<ReplyTo>,
    ) {
        let Some(executor) = self.executors.get_mut(&job) else { return };
        if !executor.handle.order(Order::Stop { fence, grace }) {
            // Its queue is full of orders it does not take, or it is ending already and says so next.
            warn!(%job, "the job's process does not accept commands");
        }
        let earlier = std::mem::replace(&mut executor.stage, Stage::Stopping { waiting: Vec::new(), next: None });
        let (mut stopped, started) = match earlier {
            Stage::Stopping { waiting, next } => (waiting, next.map_or_else(Vec::new, |(_, waiting)| waiting)),
            Stage::Starting { waiting } => (Vec::new(), waiting),
            Stage::Adopting | Stage::Ready => (Vec::new(), Vec::new()),
        };
        stopped.extend(reply);
        executor.stage = Stage::Stopping { waiting: stopped, next: None };
        for reply in started {
            self.answer(
                reply,
                Err(CommandError::Failed("the job's process was stopped before it was ready".to_owned())),
            );
        }
    }

    /// Stops every executor; from now on none is started.
    pub(super) fn stop_executors(&mut self, done: oneshot::Sender<()>) {
        if self.executors.is_empty() {
            // Whoever asked may have stopped waiting.
            _ = done.send(());
            return;
        }
        info!(executors = self.executors.len(), "stopping executors");
        (self.is_stopping, self.emptied) = (true, Some(done));
        let jobs: Vec<JobId> = self.executors.keys().copied().collect();
        for job in jobs {
            // What the executor says of its executions from here on is no news about the job: it was told to end them.
            let cause = format!("its TaskManager {} was shut down", self.dir.id());
            self.report_lost(job, cause, false);
            self.stop_one(job, None, Some(SHUTDOWN_GRACE), None);
        }
    }
}
