//! What this member knows from the pulses of TaskManagers: who is silent, and where the executors of those that have left listened.
//!
//! Silence counts only while this process runs on time. Otherwise pulses may have arrived and still be unread.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use perennial_coordination::attendance::Silences;
use perennial_meta::Lateness;
use perennial_rpc::taskmanager::{PULSE_INTERVAL, Pulse};
use perennial_types::{JobId, TaskManagerId};
use tokio::time::Instant;

/// [`Pulses::tick`] is due at least this often. Of a longer gap, no more than twice this counts as silence.
pub(crate) const TICK_INTERVAL: Duration = PULSE_INTERVAL;

/// The executors of a TaskManager that has left are remembered so long: far longer than an election takes.
const DEPARTED_REMEMBERED: Duration = Duration::from_secs(30);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pulses(Arc<Mutex<State>>);

struct State {
    senders: HashMap<TaskManagerId, Sender>,
    /// The time that this process has observed until its last tick, and when that was.
    observed: Duration,
    ticked: Instant,
    lateness: Lateness,
    /// A shorter silence may be due to this member or to the network, and is not reported.
    tolerance: Duration,
}

#[derive(Default)]
struct Sender {
    /// The number of its stream; none once that has ended.
    stream: Option<u64>,
    /// The observed time of its last pulse.
    heard: Duration,
    executors: Vec<(JobId, String)>,
    jobs_with_leases: Vec<JobId>,
}

impl State {
    fn now(&self) -> Duration {
        self.observed + self.ticked.elapsed().min(2 * TICK_INTERVAL)
    }
}

impl Default for Pulses {
    fn default() -> Self {
        let (ticked, observed, tolerance) = (Instant::now(), Duration::ZERO, Duration::ZERO);
        let state = State { senders: HashMap::new(), observed, ticked, lateness: Lateness::new(ticked), tolerance };
        Self(Arc::new(Mutex::new(state)))
    }
}

impl Pulses {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A timer that was `due` has fired. `retransmission` is the time that a lost packet may cost.
    pub(crate) fn tick(&self, due: Instant, retransmission: Duration) {
        let mut state = self.lock();
        let (observed, now) = (state.now(), Instant::now());
        state.lateness.note(due, now);
        (state.observed, state.ticked, state.tolerance) = (observed, now, state.lateness.wait().max(retransmission));
        state.senders.retain(|_, sender| sender.stream.is_some() || observed - sender.heard < DEPARTED_REMEMBERED);
    }

    pub(crate) fn heard(&self, stream: u64, Pulse { from, executors, jobs_with_leases }: Pulse) {
        let mut state = self.lock();
        let now = state.now();
        let sender = state.senders.entry(from).or_default();
        (sender.stream, sender.heard) = (Some(stream), now);
        if let Some(executors) = executors {
            (sender.executors, sender.jobs_with_leases) = (executors, jobs_with_leases);
        }
    }

    /// The stream with this number has ended. Its TaskManager may be restarting, so that is no reason to suspect it.
    pub(crate) fn closed(&self, stream: u64) {
        self.lock().senders.values_mut().for_each(|sender| _ = sender.stream.take_if(|own| *own == stream));
    }

    /// How long each TaskManager with an open stream has sent no pulse; zero within the tolerance.
    pub(crate) fn silences(&self) -> Silences {
        let state = self.lock();
        let now = state.now();
        let silence = |sender: &Sender| Some(now - sender.heard).filter(|silence| *silence >= state.tolerance);
        let connected = state.senders.iter().filter(|(_, sender)| sender.stream.is_some());
        connected.map(|(id, sender)| (id.clone(), silence(sender).unwrap_or_default())).collect()
    }

    /// The jobs whose executors on this TaskManager have leases.
    pub(crate) fn jobs_with_leases(&self, taskmanager: &TaskManagerId) -> Vec<JobId> {
        self.lock().senders.get(taskmanager).map(|sender| sender.jobs_with_leases.clone()).unwrap_or_default()
    }

    /// The executors of the TaskManagers whose streams have ended, each once.
    pub(crate) fn take_departed(&self) -> Vec<(TaskManagerId, JobId, String)> {
        let mut departed = Vec::new();
        for (id, sender) in self.lock().senders.extract_if(|_, sender| sender.stream.is_none()) {
            departed.extend(sender.executors.into_iter().map(|(job, address)| (id.clone(), job, address)));
        }
        departed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pulse(executors: Option<Vec<(JobId, String)>>) -> Pulse {
        Pulse { from: TaskManagerId("tm".to_owned()), executors, jobs_with_leases: Vec::new() }
    }

    /// Lets so many ticks pass, each so many ms late, and returns the silence in ms.
    async fn silence_after(pulses: &Pulses, ticks: u32, late_ms: u64) -> u128 {
        for _ in 0..ticks {
            let due = Instant::now() + TICK_INTERVAL;
            tokio::time::advance(TICK_INTERVAL + Duration::from_millis(late_ms)).await;
            pulses.tick(due, Duration::ZERO);
        }
        pulses.silences().values().sum::<Duration>().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_was_paused_or_is_late_is_no_witness() {
        let pulses = Pulses::default();
        pulses.heard(1, pulse(None));
        assert_eq!(silence_after(&pulses, 4, 0).await, 400);
        pulses.heard(1, pulse(None));
        assert_eq!(silence_after(&pulses, 1, 3000).await, 200, "the pause does not count");
        pulses.heard(1, pulse(None));
        assert_eq!(silence_after(&pulses, 4, 80).await, 0, "720 ms are less than ten times its lateness");
        assert_eq!(silence_after(&pulses, 1, 80).await, 900);
    }

    #[tokio::test(start_paused = true)]
    async fn a_taskmanager_that_has_left_is_not_silent_and_its_executors_are_known() {
        let (pulses, job) = (Pulses::default(), JobId::random());
        pulses.heard(1, pulse(Some(vec![(job, "host:1".to_owned())])));
        pulses.heard(2, pulse(None));
        pulses.closed(1);
        assert_eq!(pulses.take_departed(), [], "it has another stream");
        pulses.closed(2);
        assert_eq!(silence_after(&pulses, 5, 0).await, 0);
        assert_eq!(pulses.take_departed(), [(pulse(None).from, job, "host:1".to_owned())]);
        assert_eq!(pulses.take_departed(), []);
    }
}
