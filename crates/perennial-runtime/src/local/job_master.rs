//! The thread that drives the core of a JobMaster for a job in this process.
//!
//! It takes one event at a time: what threads of tasks say, what a client asks for, a timer. What the core answers is done at once
//! (`effects.rs`), and what follows from that is the next event.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use perennial_coordination::checkpoint;
use perennial_coordination::job::{self, Job, Patience, Record, Timer};
use perennial_coordination::restart_strategy::{Policy, RestartStrategy};
use perennial_storage::StorageResolver;
use perennial_types::{Configuration, ExecutionState, JobId, JobStatus, RestartMemory, SlotIndex, TaskManagerId};

use super::checkpoints::Checkpoints;
use super::requests::Requests;
use super::{Event, LocalError, LocalOutcome, LocalRun, LocalTask, commands};
use crate::ExecutableJob;
use crate::clock::unix_ms;
use crate::executor::{About, StartSlot, TaskExecutor};
use crate::settings::{TaskSettings, configuration};
use crate::slot::{Slot, TaskEvent};
use crate::state_memory::StateMemory;
use crate::upload::Uploads;

/// The one TaskManager there is for the core.
pub(super) const HERE: &str = "local";

/// Nothing here takes time that could run out.
pub(super) const PATIENCE: Patience = Patience { slots: Duration::MAX, reconciliation: Duration::MAX };

/// Runs a job to its end.
pub(super) fn run(run: LocalRun, job: &ExecutableJob) -> Result<LocalOutcome, LocalError> {
    let started = Instant::now();
    let (mut master, heard) =
        JobMaster::new(run, job, |settings, events| Box::new(move |name| Slot::start(name, settings, events.clone())))?;
    master.follow(None);
    while !master.closed {
        master.hear_next(&heard);
    }
    master.end(started)
}

/// What decides about the job. It knows nothing but what it is started from.
fn core_of(
    job: &ExecutableJob,
    config: &Configuration,
    policy: Policy,
    checkpoints: &mut Checkpoints,
) -> Result<Job, LocalError> {
    let mut graph = (*job.graph).clone();
    let record = Record {
        status: JobStatus::Initializing,
        failure: None,
        cancel_requested: false,
        executions: Vec::new(),
        lost_slots: BTreeSet::new(),
        deployed_ms: None,
        restarted_ms: None,
        restarts: 0,
        checkpoints: checkpoints.restore(config, &mut graph).map_err(LocalError::Restore)?,
        rescale: None,
        index: 0,
    };
    perennial_coordination::checkpoint::check_query(&graph).map_err(LocalError::Query)?;
    // Nobody else restarts at the same time, so any seed will do.
    let strategy = RestartStrategy::new(policy, RestartMemory::default(), 0);
    Ok(Job::recover(graph, PATIENCE, strategy, checkpoint::Settings::new(config), record))
}

/// The owner of one job. See the [module](self).
pub(super) struct JobMaster {
    pub(super) job: Job,
    pub(super) tasks: TaskExecutor,
    pub(super) checkpoints: Checkpoints,
    pub(super) requests: Requests,
    /// What follows from what was done, oldest first.
    pub(super) next: VecDeque<job::Event>,
    /// Timers by when they are due and how many were set before.
    pub(super) timers: BTreeMap<(Instant, u64), Timer>,
    pub(super) timers_set: u64,
    /// Number of what was recorded last.
    pub(super) recorded: u64,
    /// Number of the checkpoint that was begun last.
    pub(super) reserved: u64,
    /// Slots in use.
    pub(super) slots: BTreeSet<SlotIndex>,
    /// Why the job fails, as the task has said it.
    failure: Option<LocalError>,
    pub(super) closed: bool,
}

impl JobMaster {
    /// Has decided nothing yet.
    pub(super) fn new(
        run: LocalRun,
        job: &ExecutableJob,
        start_slot: impl FnOnce(TaskSettings, Sender<Event>) -> StartSlot,
    ) -> Result<(Self, Receiver<Event>), LocalError> {
        let LocalRun { config: options, restarts, remembered, events, heard } = run;
        let config = configuration(&options).map_err(LocalError::Config)?;
        let resolver = StorageResolver::new(&config);
        let id = remembered.map_or_else(JobId::random, |remembered| remembered.job);
        let settings = TaskSettings::new(&config);
        let mut checkpoints = Checkpoints::new(id, &config, resolver.clone());
        let core = core_of(job, &config, restarts.policy(&config), &mut checkpoints)?;
        let slots = job.graph.vertices.iter().map(|vertex| vertex.parallelism).max().unwrap_or(1);
        let memory = StateMemory::local(&config, slots);
        let (taskmanager, config) = (HERE.to_owned(), Arc::new(options));
        let about =
            About { memory, id, cluster: None, job: job.clone(), taskmanager, config, resolver: resolver.clone() };
        let uploads = Uploads::new(events.clone(), resolver);
        let master = Self {
            job: core,
            tasks: TaskExecutor::new(about, settings, None, uploads, start_slot(settings, events)),
            checkpoints,
            requests: Requests::default(),
            next: VecDeque::from([job::Event::Start]),
            timers: BTreeMap::new(),
            timers_set: 0,
            recorded: 0,
            reserved: 0,
            slots: BTreeSet::new(),
            failure: None,
            closed: false,
        };
        Ok((master, heard))
    }

    /// Waits for something to happen, and does what follows.
    fn hear_next(&mut self, heard: &Receiver<Event>) {
        let wake = [self.timers.keys().next().map(|(due, _)| *due), self.requests.look_again()];
        let event = match wake.into_iter().flatten().min() {
            None => heard.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(wake) => heard.recv_timeout(wake.saturating_duration_since(Instant::now())),
        };
        match event {
            Ok(event) => self.hear(event),
            // The tasks have a sender, so only the clock ends the wait without an event.
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => self.fire_timers(),
        }
    }

    pub(super) fn hear(&mut self, event: Event) {
        let mut failed = None;
        match event {
            Event::Task(mut event) => {
                self.fail_if_asked(&mut event);
                self.tasks.on_task(&event);
                failed = Some(event);
            }
            Event::Taken(taken) => self.tasks.on_taken(*taken),
            Event::Uploaded(uploaded) => self.tasks.on_uploaded(uploaded),
            Event::Asked(request) => self.take(request),
        }
        self.listen();
        self.follow(failed);
        self.answer();
    }

    /// Takes what the tasks have to say.
    fn listen(&mut self) {
        let here = || TaskManagerId(HERE.to_owned());
        for mut event in self.tasks.take_said().into_iter().filter_map(|said| commands::event(here(), said)) {
            self.forgive(&mut event);
            self.next.push_back(event);
        }
    }

    pub(super) fn fire_timers(&mut self) {
        let later = self.timers.split_off(&(Instant::now(), u64::MAX));
        let due = std::mem::replace(&mut self.timers, later);
        self.next.extend(due.into_values().map(job::Event::TimerFired));
        self.follow(None);
        self.answer();
    }

    /// Applies what has happened, and what follows from it. `cause` is the state of a task that it began with.
    pub(super) fn follow(&mut self, mut cause: Option<TaskEvent>) {
        while let Some(event) = self.next.pop_front() {
            let restarts = self.job.restarts();
            for effect in self.job.apply(unix_ms(), event) {
                self.perform(effect);
                self.listen();
            }
            if self.job.restarts() > restarts {
                self.tell_of_restart();
            }
            if self.failure.is_none() && !self.job.failure().is_empty() {
                self.failure = Some(self.failure_of(cause.take()));
            }
        }
    }

    fn tell_of_restart(&self) {
        let newest = self.job.exceptions().last().map_or("", |newest| newest.root.text.as_str());
        let from = match self.job.checkpoints().completed() {
            Some(stored) => format!("checkpoint {}", stored.checkpoint()),
            None => "its beginning".to_owned(),
        };
        eprintln!("job `{}` restarts from {from} after this failure: {newest}", self.job.graph().name);
    }

    /// The task's own error says more than the text that the core has of it.
    fn failure_of(&self, cause: Option<TaskEvent>) -> LocalError {
        match cause {
            Some(TaskEvent { attempt, error: Some(source), .. }) => {
                let mut vertices = self.job.graph().vertices.iter();
                let vertex = vertices.find(|vertex| vertex.id == attempt.vertex);
                let vertex_name = vertex.map(|vertex| vertex.name.clone()).unwrap_or_default();
                LocalError::Task { vertex_name, subtask: attempt.subtask, source }
            }
            _ => LocalError::Job(self.job.failure().to_owned()),
        }
    }

    pub(super) fn end(self, started: Instant) -> Result<LocalOutcome, LocalError> {
        let Self { job, tasks, checkpoints, mut requests, failure, .. } = self;
        let vertices = job.executions().vertices().iter().enumerate();
        let subtasks = vertices.flat_map(|(at, vertex)| vertex.subtasks().iter().map(move |subtask| (at, subtask)));
        let done = subtasks.map(|(vertex, subtask)| LocalTask { vertex, counts: subtask.current().metrics().total });
        let done = done.collect();
        let attempts = job.executions().previous().chain(job.executions().executions());
        let bad_records = attempts.map(|(_, execution)| execution.metrics().bad_records()).sum();
        tasks.join();
        let duration = started.elapsed();
        if job.status() == JobStatus::Finished {
            checkpoints.note_stop(job.checkpoints());
        }
        requests.answer_complete();
        if let Some(location) = checkpoints.end(job.status()) {
            eprintln!("job `{}`: its newest checkpoint is retained at {location}", job.graph().name);
        }
        match failure {
            Some(failure) => Err(failure),
            None => {
                let is_canceled = job.status() == JobStatus::Canceled;
                let state = if is_canceled { ExecutionState::Canceled } else { ExecutionState::Finished };
                Ok(LocalOutcome { state, duration, tasks: done, bad_records })
            }
        }
    }
}
