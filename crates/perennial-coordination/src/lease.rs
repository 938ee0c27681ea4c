//! When a sink may write, so that a replaced attempt does not overwrite its successor.
//!
//! An executor asks the leader to confirm its attempts. The leader first proves that it still leads, and confirms only attempts that
//! are current. A grant therefore says: when the request was sent, no successor had been confirmed.
//!
//! [`Holder`] is the side of a sink, and [`Grants`] that of the leader. Each measures durations on its own monotonic clock.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_types::{ExecutionAttemptId, Incarnation, JobId};

/// A running process calls [`Holder::observe`] at least this often, and repeats unanswered requests.
pub const TICK: Duration = Duration::from_millis(100);

/// An exclusive lease lasts so long from its request. It is no option, because leaders and executors of all releases must agree on it.
const TERM: Duration = Duration::from_secs(2);

/// A successor waits so long after the last grant. The time beyond [`TERM`] is for writes in flight.
const HANDOVER: Duration = Duration::from_secs(3);

/// Leaves the rest of the term for an election.
const RENEW_AFTER: Duration = Duration::from_millis(500);

/// The shortest pause for which a TaskManager is suspected by default.
const PAUSE_MIN: Duration = Duration::from_millis(300);

/// Running time after which an advisory lease assumes that the JobManagers have no quorum.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// What a sink does when the leader does not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It writes. Only after a pause of its process does it wait for the leader, and for a limited time.
    Advisory,
    /// It stops when its term ends.
    Exclusive,
}

/// The lease of one sink.
#[derive(Debug)]
pub struct Holder {
    kind: Kind,
    created: Duration,
    /// The last time at which the process was seen running.
    now: Duration,
    /// When the newest granted request was sent.
    confirmed: Option<Duration>,
    /// When the leases of all predecessors have ended.
    begins: Option<Duration>,
    /// A grant is needed for a request that was sent at this time or later.
    needed: Option<Duration>,
    /// The running time for which a grant has been needed.
    unanswered: Duration,
}

impl Holder {
    /// A lease that has not been requested yet.
    pub fn new(kind: Kind, now: Duration) -> Self {
        Self { kind, created: now, now, confirmed: None, begins: None, needed: None, unanswered: Duration::ZERO }
    }

    /// Its kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Advances the time, to which all other methods refer.
    pub fn observe(&mut self, now: Duration) {
        let gap = now.saturating_sub(self.now);
        self.now += gap;
        if self.needed.is_some() {
            self.unanswered += gap.min(PAUSE_MIN);
        }
        if gap >= PAUSE_MIN {
            self.require_confirmation();
        }
    }

    /// Clears [`is_confirmed`](Self::is_confirmed) until a new request is granted.
    pub fn require_confirmation(&mut self) {
        self.needed = Some(self.now);
    }

    /// The request from the time `sent` was granted, with the leader's [`Grants::delay`].
    pub fn grant(&mut self, sent: Duration, delay: Duration) {
        // The leader knows nothing of this lease from an earlier request, or from that of another process.
        if !(self.created..=self.now).contains(&sent) {
            return;
        }
        self.confirmed = self.confirmed.max(Some(sent));
        self.begins = self.begins.into_iter().chain([self.now + delay]).min();
        if self.needed.take_if(|needed| *needed <= sent).is_some() {
            self.unanswered = Duration::ZERO;
        }
    }

    /// Whether the attempt was current after the last pause and the last [`require_confirmation`](Self::require_confirmation).
    pub fn is_confirmed(&self) -> bool {
        self.needed.is_none()
    }

    /// Whether the sink may write.
    pub fn may_write(&self) -> bool {
        match self.kind {
            Kind::Advisory => self.is_confirmed() || self.unanswered >= ANSWER_TIMEOUT,
            Kind::Exclusive => self.is_granted_within(TERM),
        }
    }

    /// Whether a request is to be sent.
    pub fn is_due(&self) -> bool {
        !self.is_confirmed() || (self.kind == Kind::Exclusive && !self.is_granted_within(RENEW_AFTER))
    }

    fn is_granted_within(&self, age: Duration) -> bool {
        let has_begun = self.begins.is_some_and(|begins| begins <= self.now);
        has_begun && self.confirmed.is_some_and(|sent| self.now < sent + age)
    }
}

/// The exclusive leases that one leader has granted. Times count from the start of its leadership.
#[derive(Debug, Default)]
pub struct Grants {
    /// By executor, the time at which each lease can pass to a successor.
    ends: BTreeMap<(JobId, Incarnation), BTreeMap<ExecutionAttemptId, Duration>>,
}

impl Grants {
    /// The jobs that hold leases, some of them repeatedly.
    pub fn jobs(&self) -> impl Iterator<Item = JobId> {
        self.ends.keys().map(|(job, _)| *job)
    }

    /// An executor holds or wants exactly these leases. Those of current attempts are extended.
    pub fn renew(
        &mut self,
        now: Duration,
        (job, taskmanager): (JobId, Incarnation),
        attempts: &[ExecutionAttemptId],
        is_current: impl Fn(JobId, ExecutionAttemptId) -> bool,
    ) {
        let ends = self.ends.entry((job, taskmanager)).or_default();
        ends.retain(|attempt, _| attempts.contains(attempt));
        let current = attempts.iter().filter(|attempt| is_current(job, **attempt));
        ends.extend(current.map(|attempt| (*attempt, now + HANDOVER)));
    }

    /// The time until no replaced attempt has a lease, from this leader or an earlier one. All jobs count, because the successor of
    /// an upgraded or resubmitted job has another id.
    pub fn delay(&mut self, now: Duration, is_current: impl Fn(JobId, ExecutionAttemptId) -> bool) -> Duration {
        self.ends.retain(|_, ends| ends.values().any(|end| now < *end));
        let mut latest = HANDOVER;
        for ((job, _), ends) in &self.ends {
            let replaced = ends.iter().filter(|(attempt, _)| !is_current(*job, **attempt));
            latest = replaced.map(|(_, end)| *end).fold(latest, Duration::max);
        }
        latest.saturating_sub(now)
    }
}
