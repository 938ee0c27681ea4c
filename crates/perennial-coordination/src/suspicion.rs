//! When a silent TaskManager is suspected, long before `heartbeat.timeout`.
//!
//! A suspicion moves tasks to free slots. That is not free, so it takes a majority of the JobManagers as
//! witnesses, and a TaskManager that was suspected gets twice the time afterwards.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_types::TaskManagerId;

use crate::attendance::Silences;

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

/// The suspicions of one JobManager. Times are since any fixed moment, and do not go back.
#[derive(Debug)]
pub struct Suspicions {
    timeout: Duration,
    /// How often each TaskManager was suspected, and when last.
    earlier: BTreeMap<TaskManagerId, (u32, Duration)>,
}

impl Suspicions {
    /// With the silence after which a TaskManager is suspected for the first time.
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, earlier: BTreeMap::new() }
    }

    /// The time until the next of these TaskManagers has been silent for too long.
    pub fn next_timeout(&self, own: &Silences) -> Option<Duration> {
        own.iter().map(|(id, silence)| self.timeout_of(id).saturating_sub(*silence)).min()
    }

    /// The TaskManagers about which the leader asks the other JobManagers. `own` has all that send it pulses.
    pub fn candidates(&mut self, now: Duration, own: &Silences) -> Vec<TaskManagerId> {
        self.earlier.retain(|_, (_, at)| now.saturating_sub(*at) < REMEMBERED);
        let silent = own.iter().filter(|(id, silence)| **silence >= self.timeout_of(id));
        let silent: Vec<TaskManagerId> = silent.map(|(id, _)| id.clone()).collect();
        // The leader has closed their streams.
        let is_away = |(id, (_, at)): &(&TaskManagerId, &(u32, Duration))| {
            now.saturating_sub(*at) < SIMULTANEOUS && !own.contains_key(id)
        };
        let away = self.earlier.iter().filter(is_away).count();
        if silent.len() + away <= ((own.len() + away) / SUSPECTED_PART).max(1) { silent } else { Vec::new() }
    }

    /// The candidates that a majority of `voters` does not hear, with what `others` have answered so far. They count as suspected.
    pub fn confirm(&mut self, now: Duration, own: &Silences, others: &[Silences], voters: usize) -> Vec<TaskManagerId> {
        let mut suspects = self.candidates(now, own);
        suspects.retain(|id| {
            let is_silent = |theirs: &&Silences| theirs.get(id).is_some_and(|silence| *silence >= self.timeout_of(id));
            1 + others.iter().filter(is_silent).count() > voters / 2
        });
        for id in &suspects {
            let (count, at) = self.earlier.entry(id.clone()).or_default();
            (*count, *at) = (*count + 1, now);
        }
        suspects
    }

    fn timeout_of(&self, taskmanager: &TaskManagerId) -> Duration {
        let count = self.earlier.get(taskmanager).map_or(0, |(count, _)| *count);
        self.timeout.saturating_mul(2_u32.saturating_pow(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(400);

    /// The silences of `tm-0`, `tm-1` and so on, in ms.
    fn silences(of: &[u64]) -> Silences {
        of.iter().enumerate().map(|(at, ms)| (TaskManagerId(format!("tm-{at}")), Duration::from_millis(*ms))).collect()
    }

    fn suspected(suspicions: &mut Suspicions, now_s: u64, own: &[u64], others: &[&[u64]], voters: usize) -> String {
        let others: Vec<Silences> = others.iter().map(|theirs| silences(theirs)).collect();
        let suspects = suspicions.confirm(Duration::from_secs(now_s), &silences(own), &others, voters);
        suspects.into_iter().map(|id| id.0).collect::<Vec<_>>().join(" ")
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
            let found = suspected(&mut Suspicions::new(TIMEOUT), 0, own, others, voters);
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
        let mut suspicions = Suspicions::new(TIMEOUT);
        let steps = [(0, 400, true), (10, 799, false), (20, 800, true), (619, 1599, false), (620, 400, true)];
        for (now_s, silence, is_suspected) in steps {
            assert_eq!(!suspected(&mut suspicions, now_s, &[silence], &[], 1).is_empty(), is_suspected, "at {now_s} s");
        }
        assert_eq!(suspicions.next_timeout(&silences(&[100, 150])), Some(Duration::from_millis(250)));
    }

    #[test]
    fn suspects_that_are_still_away_count_against_the_limit() {
        let mut suspicions = Suspicions::new(TIMEOUT);
        assert_eq!(suspected(&mut suspicions, 0, &[0, 0, 400], &[], 1), "tm-2");
        assert_eq!(suspected(&mut suspicions, 1, &[400, 0], &[], 1), "");
        assert_eq!(suspected(&mut suspicions, 5, &[400, 0], &[], 1), "tm-0");
    }
}
