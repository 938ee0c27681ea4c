//! When a source lets the first checkpoint of a backfill begin.

use std::time::{Duration, Instant};

use super::SourceStatus;

/// How far a source is with the input that existed when it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backfill {
    /// It has not emitted that input yet. The delay follows.
    Reading(Duration),
    /// It waits until this time, for its splits to become idle.
    Delaying(Instant),
    /// Checkpoints may begin.
    Done,
}

impl Backfill {
    /// Records a poll. Returns its status, with a wait that ends no later than the delay.
    pub(super) fn polled(&mut self, status: SourceStatus, has_initial_input: bool, now: Instant) -> SourceStatus {
        if let (Self::Reading(delay), false) = (*self, has_initial_input) {
            *self = now.checked_add(delay).map_or(Self::Done, Self::Delaying);
        }
        match (*self, status) {
            (Self::Delaying(until), _) if until <= now => *self = Self::Done,
            (Self::Delaying(until), SourceStatus::Wait(time)) => return SourceStatus::Wait(time.min(until - now)),
            _ => {}
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_begins_after_the_initial_input_and_shortens_waits() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let mut backfill = Backfill::Reading(seconds(5));
        for (at, has_initial_input, wait, is_done) in
            [(9, true, 60, false), (10, false, 5, false), (14, false, 1, false), (15, false, 60, true)]
        {
            let status = backfill.polled(SourceStatus::Wait(seconds(60)), has_initial_input, start + seconds(at));
            assert_eq!((status, backfill == Backfill::Done), (SourceStatus::Wait(seconds(wait)), is_done), "{at}");
        }
    }
}
