//! When a silent TaskManager is suspected, long before `heartbeat.timeout`.
//!
//! A suspicion moves tasks to free slots. That is not free, so it takes a majority of the JobManagers as
//! witnesses, and a TaskManager that was suspected gets twice the time afterwards.

use std::time::Duration;

use perennial_types::TaskManagerId;

use super::{FailureDetector, Silences};

/// A suspicion doubles the timeout of its TaskManager for this long.
const REMEMBERED: Duration = Duration::from_secs(10 * 60);

/// Suspicions within this time count as simultaneous.
const SIMULTANEOUS: Duration = Duration::from_secs(5);

/// If more than this part of the TaskManagers is silent, the cause is probably the network or a common overload.
const SUSPECTED_PART: usize = 3;

/// The longest checkpoint interval of a job that moves on suspicion, in heartbeat timeouts. A move saves one timeout at most. That means
/// little to a job that commits much less often, and does not justify the duplicates of a false suspicion.
const MOVE_INTERVAL_MAX_TIMEOUTS: u32 = 10;

/// Whether a job leaves a suspect before `heartbeat_timeout`. Without leases, the old tasks could overwrite the output of the new
/// ones. Without a recent checkpoint, the replay would cost more than the wait.
pub fn should_move(
    has_leases: bool,
    checkpoint_interval: Option<Duration>,
    checkpoint_age: Option<Duration>,
    heartbeat_timeout: Duration,
) -> bool {
    let interval_max = heartbeat_timeout.saturating_mul(MOVE_INTERVAL_MAX_TIMEOUTS);
    has_leases
        && checkpoint_interval.is_some_and(|interval| interval <= interval_max)
        && checkpoint_age.is_some_and(|age| age < heartbeat_timeout)
}

impl FailureDetector {
    /// The time until the next TaskManager has been silent for its suspicion timeout.
    pub fn time_to_suspicion(&self, now: Duration) -> Option<Duration> {
        self.pulse_silences(now).iter().map(|(id, silence)| self.timeout_of(id).saturating_sub(*silence)).min()
    }

    /// The TaskManagers about which the leader polls the other voters.
    pub fn suspicion_candidates(&mut self, now: Duration) -> Silences {
        self.suspected.retain(|_, (_, at)| now - *at < REMEMBERED);
        let mut silent = self.pulse_silences(now);
        // The leader has closed the streams of recent suspects.
        let away = self.suspected.iter().filter(|(id, (_, at))| now - *at < SIMULTANEOUS && !silent.contains_key(id));
        let away = away.count();
        let limit = ((silent.len() + away) / SUSPECTED_PART).max(1);
        silent.retain(|id, silence| *silence >= self.timeout_of(id));
        if silent.len() + away <= limit { silent } else { Silences::new() }
    }

    /// The candidates that a majority of `voters` does not hear, with what `others` have answered so far. They count as suspected.
    pub fn confirm_suspects(&mut self, now: Duration, others: &[Silences], voters: usize) -> Silences {
        let mut suspects = self.suspicion_candidates(now);
        suspects.retain(|id, _| {
            let is_silent = |theirs: &&Silences| theirs.get(id).is_some_and(|silence| *silence >= self.timeout_of(id));
            1 + others.iter().filter(is_silent).count() > voters / 2
        });
        for id in suspects.keys() {
            let (count, at) = self.suspected.entry(id.clone()).or_default();
            (*count, *at) = (*count + 1, now);
        }
        suspects
    }

    fn timeout_of(&self, taskmanager: &TaskManagerId) -> Duration {
        let count = self.suspected.get(taskmanager).map_or(0, |(count, _)| *count);
        self.suspicion_timeout.saturating_mul(2_u32.saturating_pow(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure_detector::Event;

    const TIMEOUT: Duration = Duration::from_millis(400);

    /// The silences of `tm-0`, `tm-1` and so on, in ms.
    fn silences(of: &[u64]) -> Silences {
        of.iter().enumerate().map(|(at, ms)| (TaskManagerId(format!("tm-{at}")), Duration::from_millis(*ms))).collect()
    }

    fn detector() -> FailureDetector {
        FailureDetector::new(Duration::from_secs(5), Some(TIMEOUT))
    }

    /// Puts these silences of pulses into the table, and returns the time at which they hold.
    fn with_silences(detector: &mut FailureDetector, now_s: u64, own: &[u64]) -> Duration {
        let now = Duration::from_secs(10 + now_s);
        detector.taskmanagers.clear();
        detector.last_tick = now;
        for (stream, (from, silence)) in (1..).zip(silences(own)) {
            detector.apply(now - silence, Event::Pulse { from, stream, executors: None, jobs_with_leases: Vec::new() });
        }
        now
    }

    fn suspected(detector: &mut FailureDetector, now_s: u64, own: &[u64], others: &[&[u64]], voters: usize) -> String {
        let others: Vec<Silences> = others.iter().map(|theirs| silences(theirs)).collect();
        let now = with_silences(detector, now_s, own);
        detector.confirm_suspects(now, &others, voters).into_keys().map(|id| id.0).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_majority_has_to_miss_a_taskmanager_and_most_taskmanagers_have_to_be_heard() {
        type Row<'a> = (&'a [u64], &'a [&'a [u64]], usize, &'a str);
        let rows: [Row<'_>; 9] = [
            (&[400, 50], &[], 1, "tm-0"),
            (&[399, 50], &[], 1, ""),
            (&[400, 50], &[], 3, ""),
            (&[400, 50], &[&[400, 0]], 3, "tm-0"),
            (&[900, 50], &[&[50, 0], &[]], 3, ""),
            (&[50, 50], &[&[900, 0], &[900, 0]], 3, ""),
            (&[400, 50], &[&[400, 0], &[0, 0]], 5, ""),
            (&[400, 400, 0, 0, 0], &[], 1, ""),
            (&[400, 400, 0, 0, 0, 0], &[], 1, "tm-0 tm-1"),
        ];
        for (own, others, voters, expected) in rows {
            let found = suspected(&mut detector(), 0, own, others, voters);
            assert_eq!(found, expected, "{own:?} {others:?} {voters}");
        }
    }

    #[test]
    fn a_job_moves_only_with_leases_and_a_recent_checkpoint() {
        for (has_leases, interval_s, age_s, moves) in [
            (true, Some(50), Some(4), true),
            (true, Some(51), Some(4), false),
            (true, None, Some(4), false),
            (true, Some(1), Some(5), false),
            (true, Some(1), None, false),
            (false, Some(1), Some(0), false),
        ] {
            let [interval, age] = [interval_s, age_s].map(|seconds| seconds.map(Duration::from_secs));
            assert_eq!(should_move(has_leases, interval, age, Duration::from_secs(5)), moves);
        }
    }

    #[test]
    fn each_suspicion_doubles_the_timeout_for_ten_minutes() {
        let mut detector = detector();
        let steps = [(0, 400, true), (10, 799, false), (20, 800, true), (619, 1599, false), (620, 400, true)];
        for (now_s, silence, is_suspected) in steps {
            assert_eq!(!suspected(&mut detector, now_s, &[silence], &[], 1).is_empty(), is_suspected, "at {now_s} s");
        }
        let now = with_silences(&mut detector, 620, &[100, 150]);
        assert_eq!(detector.time_to_suspicion(now), Some(Duration::from_millis(250)));
    }

    #[test]
    fn suspects_that_are_still_away_count_against_the_limit() {
        let mut detector = detector();
        assert_eq!(suspected(&mut detector, 0, &[0, 0, 400], &[], 1), "tm-2");
        assert_eq!(suspected(&mut detector, 1, &[400, 0], &[], 1), "");
        assert_eq!(suspected(&mut detector, 5, &[400, 0], &[], 1), "tm-0");
    }
}
