//! When a JobManager last heard each TaskManager, and what follows from a silence.
//!
//! | Silence of | Lasts | The leader | Time counted for a pause of its own process |
//! | --- | --- | --- | --- |
//! | pulses | the suspicion timeout | suspects the TaskManager, if a majority agrees | two ticks |
//! | the session | half the heartbeat timeout | transfers the leadership, if a peer hears more | all of it |
//! | the session | the heartbeat timeout | declares the TaskManager lost | two checks |
//!
//! Followers record heartbeats and pulses too. They report them to the leader, and keep them when they are elected.

mod suspicion;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use perennial_types::{JobId, TaskManagerId};

pub use suspicion::should_move;

/// [`Event::Tick`] is due at least this often.
pub const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Checks for lost TaskManagers in each heartbeat timeout.
const CHECKS_PER_TIMEOUT: u32 = 10;

/// The executors of a disconnected TaskManager are remembered for far longer than an election takes.
const DEPARTED_REMEMBERED: Duration = Duration::from_secs(30);

/// How long TaskManagers have been silent towards one JobManager.
pub type Silences = BTreeMap<TaskManagerId, Duration>;

/// What a JobManager observes. A `stream` numbers a connection to it, and a `session` a registration with it as the leader.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Event {
    /// This process runs. A silence of pulses below `tolerance` may be due to its own load, or to the network.
    Tick { tolerance: Duration },
    /// A heartbeat has arrived.
    Heartbeat { from: TaskManagerId, stream: u64 },
    /// A pulse has arrived. Without `executors`, which are data addresses by job, both lists are unchanged.
    Pulse { from: TaskManagerId, stream: u64, executors: Option<Vec<(JobId, String)>>, jobs_with_leases: Vec<JobId> },
    /// A stream has ended. Its TaskManager may be restarting, so that is no reason to suspect it.
    StreamClosed { stream: u64 },
    /// A leadership of this JobManager begins. According to the log, the `expected` TaskManagers run tasks.
    Elected { expected: BTreeSet<TaskManagerId> },
    /// The leader has accepted a registration.
    Registered { taskmanager: TaskManagerId, session: u64 },
    /// A registered TaskManager has sent a message other than a pulse.
    Message { from: TaskManagerId, session: u64 },
    /// A registered TaskManager follows a newer leader, which monitors it from now on.
    Superseded { taskmanager: TaskManagerId, session: u64 },
    /// An idle TaskManager has been released, and is not expected back.
    Released { taskmanager: TaskManagerId },
    /// The chosen successor has not taken over.
    TransferFailed,
}

/// What was last heard from one TaskManager.
#[derive(Debug, Default)]
struct Entry {
    /// The open stream that carried the last heartbeat, and its time of arrival.
    heartbeat: Option<(u64, Duration)>,
    pulse: Option<LastPulse>,
    /// Outlives the stream. A vanished peer is silent long before its connection breaks, so the break starts no new timeout.
    session: Option<Session>,
}

#[derive(Debug, Default)]
struct LastPulse {
    /// `None` once the stream has ended.
    stream: Option<u64>,
    /// The time of arrival, plus the later pauses of this process.
    at: Duration,
    executors: Vec<(JobId, String)>,
    jobs_with_leases: Vec<JobId>,
}

#[derive(Debug)]
struct Session {
    number: u64,
    last_message: Duration,
    /// The silence at the last check, without the pauses of this process.
    checked_silence: Duration,
    is_superseded: bool,
}

/// The failure detector of one JobManager process. Every `now` is read from the same monotonic clock, which starts at zero.
#[derive(Debug, Default)]
pub struct FailureDetector {
    heartbeat_timeout: Duration,
    suspicion_timeout: Duration,
    taskmanagers: BTreeMap<TaskManagerId, Entry>,
    last_tick: Duration,
    tolerance: Duration,
    elected: Duration,
    last_check: Duration,
    /// The expected TaskManagers that have not registered since the election.
    expected: BTreeSet<TaskManagerId>,
    /// How often each TaskManager was suspected, and when last. This and the transfers outlive a leadership.
    suspected: BTreeMap<TaskManagerId, (u32, Duration)>,
    last_transfer: Option<Duration>,
    transfer_retries: u32,
}

impl FailureDetector {
    /// A detector that has heard no TaskManager. Without a `suspicion_timeout`, it never suspects one.
    pub fn new(heartbeat_timeout: Duration, suspicion_timeout: Option<Duration>) -> Self {
        Self { heartbeat_timeout, suspicion_timeout: suspicion_timeout.unwrap_or(Duration::MAX), ..Self::default() }
    }

    /// Records an observation.
    pub fn apply(&mut self, now: Duration, event: Event) {
        match event {
            Event::Tick { tolerance } => self.tick(now, tolerance),
            Event::Heartbeat { from, stream } => {
                // A stream belongs to one TaskManager.
                if self.entry(from.clone()).heartbeat.is_none_or(|(last, _)| last != stream) {
                    self.forget_heartbeat_on(stream);
                }
                self.entry(from).heartbeat = Some((stream, now));
            }
            Event::Pulse { from, stream, executors, jobs_with_leases } => {
                let pulse = self.entry(from).pulse.get_or_insert_default();
                (pulse.stream, pulse.at) = (Some(stream), now);
                if let Some(executors) = executors {
                    (pulse.executors, pulse.jobs_with_leases) = (executors, jobs_with_leases);
                }
            }
            Event::StreamClosed { stream } => {
                self.forget_heartbeat_on(stream);
                for pulse in self.taskmanagers.values_mut().filter_map(|entry| entry.pulse.as_mut()) {
                    pulse.stream.take_if(|open| *open == stream);
                }
            }
            Event::Elected { expected } => {
                (self.elected, self.last_check, self.expected) = (now, now, expected);
                self.taskmanagers.values_mut().for_each(|entry| entry.session = None);
            }
            Event::Registered { taskmanager, session: number } => {
                self.expected.remove(&taskmanager);
                self.entry(taskmanager).session =
                    Some(Session { number, last_message: now, checked_silence: Duration::ZERO, is_superseded: false });
            }
            Event::Message { from, session } => {
                if let Some(session) = self.session(from, session) {
                    session.last_message = now;
                }
            }
            Event::Superseded { taskmanager, session } => {
                if let Some(session) = self.session(taskmanager, session) {
                    session.is_superseded = true;
                }
            }
            Event::Released { taskmanager } => self.entry(taskmanager).session = None,
            Event::TransferFailed => self.allow_transfer_retry(),
        }
    }

    fn entry(&mut self, taskmanager: TaskManagerId) -> &mut Entry {
        self.taskmanagers.entry(taskmanager).or_default()
    }

    fn session(&mut self, taskmanager: TaskManagerId, number: u64) -> Option<&mut Session> {
        self.entry(taskmanager).session.as_mut().filter(|session| session.number == number)
    }

    fn forget_heartbeat_on(&mut self, stream: u64) {
        for entry in self.taskmanagers.values_mut() {
            entry.heartbeat.take_if(|(last, _)| *last == stream);
        }
    }

    fn tick(&mut self, now: Duration, tolerance: Duration) {
        let ran_until = self.ran_until(now);
        self.taskmanagers.retain(|_, entry| {
            if let Some(pulse) = &mut entry.pulse {
                pulse.at = now - ran_until.saturating_sub(pulse.at);
            }
            entry.pulse.take_if(|pulse| pulse.stream.is_none() && now - pulse.at >= DEPARTED_REMEMBERED);
            entry.heartbeat.is_some() || entry.pulse.is_some() || entry.session.is_some()
        });
        (self.last_tick, self.tolerance) = (now, tolerance);
    }

    /// When a tick is overdue, this process counts as paused: pulses may have arrived and still be unread.
    fn ran_until(&self, now: Duration) -> Duration {
        now.min(self.last_tick + 2 * TICK_INTERVAL)
    }

    /// The time since the last heartbeat on each open stream.
    pub fn heartbeat_silences(&self, now: Duration) -> Silences {
        self.silences(|entry| entry.heartbeat.map(|(_, at)| now - at))
    }

    /// The time since the last pulse on each open stream; zero within the tolerance.
    pub fn pulse_silences(&self, now: Duration) -> Silences {
        self.silences(|entry| {
            let pulse = entry.pulse.as_ref().filter(|pulse| pulse.stream.is_some())?;
            let silence = self.ran_until(now).saturating_sub(pulse.at);
            Some(if silence < self.tolerance { Duration::ZERO } else { silence })
        })
    }

    fn silences(&self, of: impl Fn(&Entry) -> Option<Duration>) -> Silences {
        self.taskmanagers.iter().filter_map(|(id, entry)| Some((id.clone(), of(entry)?))).collect()
    }

    /// The time since the last message of a TaskManager; `None` unless it is registered.
    pub fn session_silence(&self, now: Duration, taskmanager: &TaskManagerId) -> Option<Duration> {
        Some(now - self.taskmanagers.get(taskmanager)?.session.as_ref()?.last_message)
    }

    /// The time at which the leader calls [`take_lost`](Self::take_lost) next.
    pub fn next_check(&self) -> Duration {
        let sessions = self.taskmanagers.values().filter_map(Entry::monitored_session);
        let remaining = sessions.map(|session| self.heartbeat_timeout.saturating_sub(session.checked_silence));
        self.last_check + remaining.fold(self.heartbeat_timeout / CHECKS_PER_TIMEOUT, Duration::min)
    }

    /// Ends the sessions that have been silent for the heartbeat timeout, and returns their TaskManagers.
    pub fn take_lost(&mut self, now: Duration) -> Vec<TaskManagerId> {
        // A late check means that this process did not run, and could not have read heartbeats.
        let observed = (now - self.last_check).min(self.heartbeat_timeout / CHECKS_PER_TIMEOUT * 2);
        self.last_check = now;
        let mut lost = Vec::new();
        for (id, entry) in &mut self.taskmanagers {
            let Some(session) = &mut entry.session else { continue };
            session.checked_silence = (now - session.last_message).min(session.checked_silence + observed);
            if session.checked_silence >= self.heartbeat_timeout && !session.is_superseded {
                entry.session = None;
                lost.push(id.clone());
            }
        }
        lost
    }

    /// The jobs whose executors on a TaskManager have leases.
    pub fn jobs_with_leases(&self, taskmanager: &TaskManagerId) -> Vec<JobId> {
        let pulse = self.taskmanagers.get(taskmanager).and_then(|entry| entry.pulse.as_ref());
        pulse.map(|pulse| pulse.jobs_with_leases.clone()).unwrap_or_default()
    }

    /// The executors of disconnected TaskManagers, each once, with the data addresses at which the leader can probe them.
    pub fn take_departed(&mut self) -> Vec<(TaskManagerId, JobId, String)> {
        let mut departed = Vec::new();
        for (id, entry) in &mut self.taskmanagers {
            if let Some(pulse) = entry.pulse.take_if(|pulse| pulse.stream.is_none()) {
                departed.extend(pulse.executors.into_iter().map(|(job, address)| (id.clone(), job, address)));
            }
        }
        departed
    }
}

impl Entry {
    fn monitored_session(&self) -> Option<&Session> {
        self.session.as_ref().filter(|session| !session.is_superseded)
    }
}
