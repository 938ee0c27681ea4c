//! A job whose tasks run in the thread of whoever holds it, and only when they are told to: for tests of functions and of sinks.
//!
//! It is a job like any other. But what a record leads to has happened when [`SteppedRun::settle`] returns, and time stands still until it is set.
//! Sinks with threads of their own are waited for by [`SteppedRun::write_out`].
//!
//! Between two steps everything may die: what the cluster [remembers](Remembered) is all that is left then.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::{Duration, Instant};

use perennial_coordination::job;
use perennial_types::{
    CheckpointId, ExecutionAttemptId, JobStatus, Parallelism, RequestId, Rescale, RescaleStep, SnapshotKind,
};

use super::client::Request;
use super::job_master::JobMaster;
use super::{ClientError, Event, LocalError, LocalRun, Remembered, Snapshot};
use crate::clock::unix_ms;
use crate::slot::{Slot, SlotThread};
use crate::{ExecutableJob, TaskClock};

/// Longest wait for the storage that a snapshot goes to.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two looks at threads that have something to do.
const PAUSE: Duration = Duration::from_micros(20);

/// How far a snapshot comes before everything dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// All tasks have taken their part, and it is not complete.
    Taken,
    /// It is complete, and no sink has committed anything.
    Complete,
    /// The sinks in the first slot have committed what it has of them.
    CommittedInPart,
}

/// Decides before each step whether a task misses it, as a task on a slow machine would.
pub type Stalls = Box<dyn Fn(ExecutionAttemptId) -> bool>;

/// A job whose tasks run in the thread of whoever holds it, and only when they are told to.
pub struct SteppedRun {
    master: JobMaster,
    heard: Receiver<Event>,
    slots: Rc<RefCell<Vec<SlotThread>>>,
    clock: TaskClock,
    started: Instant,
    stalls: Stalls,
}

impl SteppedRun {
    /// Starts a job at this processing time, in ms since 1970.
    pub fn start(run: LocalRun, job: &ExecutableJob, now_ms: i64) -> Result<Self, LocalError> {
        Self::start_stalled(run, job, now_ms, Box::new(|_| false))
    }

    /// Starts a job of which some tasks are [stalled](Self::stall) before their first step.
    pub fn start_stalled(run: LocalRun, job: &ExecutableJob, now_ms: i64, stalls: Stalls) -> Result<Self, LocalError> {
        let slots = Rc::<RefCell<Vec<SlotThread>>>::default();
        let clock = TaskClock::standing(now_ms);
        let started = Instant::now();
        let remembered = run.remembered.clone().map(|remembered| (remembered, run.config.clone(), run.restarts));
        let (mut master, heard) = JobMaster::new(run, job, |settings, events| {
            let slots = Rc::clone(&slots);
            Box::new(move |_name| {
                let (slot, tasks) = Slot::without_thread(settings, events.clone());
                slots.borrow_mut().push(tasks);
                Ok(slot)
            })
        })?;
        if let Some((remembered, options, restarts)) = remembered {
            master.go_on(remembered, &options, restarts)?;
        }
        master.tasks.stop_clock(clock.clone());
        master.follow(None);
        let mut this = Self { master, heard, slots, clock, started, stalls };
        this.settle();
        Ok(this)
    }

    /// Replaces the choice of stalled tasks. A snapshot, a rescale and the end of the job need steps of all tasks.
    pub fn stall(&mut self, stalls: Stalls) {
        self.stalls = stalls;
    }

    /// Lets the tasks work until they have nothing to do. Returns whether the job goes on.
    pub fn settle(&mut self) -> bool {
        loop {
            let mut worked = self.step();
            while let Ok(event) = self.heard.try_recv() {
                worked = true;
                self.master.hear(event);
            }
            if self.master.timers.keys().next().is_some_and(|(due, _)| *due <= Instant::now()) {
                worked = true;
                self.master.fire_timers();
            }
            if !worked || self.master.closed {
                return !self.master.closed;
            }
        }
    }

    /// Polls each task once. Returns whether any did something.
    fn step(&self) -> bool {
        self.slots.borrow_mut().iter_mut().fold(false, |worked, slot| slot.step(&self.stalls) | worked)
    }

    fn have_idle_sinks(&self) -> bool {
        self.slots.borrow().iter().all(SlotThread::has_idle_sinks)
    }

    /// Does the same, and has sinks on threads of their own write all that they have. Returns whether the job goes on.
    pub fn write_out(&mut self) -> bool {
        loop {
            // What they have done by then is heard.
            let were_idle = self.have_idle_sinks();
            // A sink may have got work and done it since the last step, which only another step finds out.
            if !self.settle() || (were_idle && self.have_idle_sinks() && !self.step()) {
                return !self.master.closed;
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Sets the processing time, and does what is due by then.
    pub fn set_time(&mut self, now_ms: i64) -> bool {
        self.clock.set(now_ms);
        self.settle()
    }

    /// Takes a savepoint below a directory. The job goes on.
    pub fn savepoint(&mut self, directory: &str) -> Result<Snapshot, ClientError> {
        self.snapshot(SnapshotKind::Savepoint, Some(directory))
    }

    /// Takes a snapshot; a savepoint lies below a directory.
    pub fn snapshot(&mut self, kind: SnapshotKind, directory: Option<&str>) -> Result<Snapshot, ClientError> {
        let (answer, answered) = channel();
        let directory = directory.map(str::to_owned);
        self.master.hear(Event::Asked(Request::Snapshot { kind, directory, answer }));
        let until = Instant::now() + STORAGE_TIMEOUT;
        loop {
            let has_ended = !self.settle();
            if has_ended {
                // A stop is answered when the job has ended.
                self.master.requests.answer_complete();
            }
            match answered.try_recv() {
                Ok(answer) => return answer.map_err(ClientError::Refused),
                Err(TryRecvError::Disconnected) => return Err(ClientError::Ended),
                Err(TryRecvError::Empty) if has_ended => return Err(ClientError::Ended),
                Err(TryRecvError::Empty) if Instant::now() > until => {
                    return Err(ClientError::TimedOut(STORAGE_TIMEOUT));
                }
                Err(TryRecvError::Empty) => {
                    // Only threads that write work on.
                    if let Ok(event) = self.heard.recv_timeout(PAUSE) {
                        self.master.hear(event);
                    } else {
                        self.master.answer();
                    }
                }
            }
        }
    }

    /// Takes a snapshot as far as this. From then on nothing may be done but to ask what is [remembered](Self::remembered): everything has died.
    pub fn die_in_snapshot(&mut self, kind: SnapshotKind, directory: Option<&str>, moment: Moment) {
        let newest = |this: &Self| this.master.job.checkpoints().completed().map(|stored| stored.checkpoint());
        let before: Option<CheckpointId> = newest(self);
        let (answer, _unheard) = channel();
        let directory = directory.map(str::to_owned);
        self.master.hear(Event::Asked(Request::Snapshot { kind, directory, answer }));
        let until = Instant::now() + STORAGE_TIMEOUT;
        while newest(self) == before && !self.master.closed && Instant::now() < until {
            let were_idle = self.have_idle_sinks();
            let worked = self.step();
            if moment == Moment::Taken {
                if were_idle && !worked && self.have_idle_sinks() {
                    return;
                }
            } else {
                // One at a time: with the last part it is complete, and the tasks are told so before they work on.
                if let Ok(event) = self.heard.recv_timeout(PAUSE) {
                    self.master.hear(event);
                }
            }
        }
        if moment == Moment::CommittedInPart
            && let Some(first) = self.slots.borrow_mut().first_mut()
        {
            while first.step(&self.stalls) || !first.has_idle_sinks() {}
        }
    }

    /// What is left of the job when everything dies now.
    pub fn remembered(&self) -> Remembered {
        self.master.remembered()
    }

    /// Gives the job another parallelism, and waits until it runs so. Returns whether it does.
    pub fn rescale(&mut self, parallelism: u32) -> bool {
        let graph = self.master.job.graph();
        let Ok(wanted) = graph.at_parallelism(&Parallelism::Job(parallelism)) else { return false };
        if wanted == graph.parallelism() {
            return true;
        }
        let wish = Rescale {
            request: RequestId::random(),
            wanted: wanted.clone(),
            before: graph.parallelism(),
            step: RescaleStep::Wanted,
            given_up: None,
            at_ms: unix_ms(),
        };
        self.master.recorded += 1;
        let index = self.master.recorded;
        self.master.next.push_back(job::Event::RescaleRequested { index, wish });
        self.master.follow(None);
        let until = Instant::now() + STORAGE_TIMEOUT;
        while self.write_out() && Instant::now() < until {
            let job = &self.master.job;
            if job.graph().parallelism() == wanted && job.status() == JobStatus::Running {
                return true;
            }
            std::thread::sleep(PAUSE);
        }
        false
    }

    /// Ends the job, if it has not ended, and says how it went.
    pub fn end(mut self) -> Result<(), LocalError> {
        self.master.hear(Event::Asked(Request::Cancel));
        while self.settle() {
            // Sinks end their transactions.
            std::thread::sleep(PAUSE);
        }
        self.master.end(self.started).map(drop)
    }
}
