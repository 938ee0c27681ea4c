//! The alignment groups of one job in one process: shared by its slot threads and its executor.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial_rpc::taskmanager::GroupWatermark;
use perennial_types::metrics::NO_WATERMARK;
use perennial_types::{JobId, lock};

use super::group::{Group, MemberId, Pauses, UNLIMITED};
use crate::Waker;

/// Reports share a stream with heartbeats and commands, and must not crowd them out.
const UPDATE_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Keeps the time at which a report lapses within the range of the clock.
const UPDATE_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// A report holds for three update intervals and this time, so that a short delay does not lift the limit.
const LIFETIME_MARGIN: Duration = Duration::from_secs(2);

/// All clones are the same groups.
#[derive(Clone, Default)]
pub(crate) struct WatermarkGroups {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    groups: BTreeMap<String, Entry>,
    next_member: MemberId,
    /// Tasks that are deployed and not built yet.
    starting: usize,
}

struct Entry {
    group: Group,
    wakers: BTreeMap<MemberId, Waker>,
    update_interval: Duration,
    report_at: Instant,
    /// When the minimum of the other processes lapses.
    remote_until: Option<Instant>,
}

impl Entry {
    fn wake_resumed(&mut self) {
        self.group.take_resumed().iter().filter_map(|member| self.wakers.get(member)).for_each(Waker::wake);
    }
}

impl State {
    fn set_starting(&mut self, starting: usize) {
        self.starting = starting;
        for entry in self.groups.values_mut() {
            entry.group.incomplete = starting > 0;
            entry.wake_resumed();
        }
    }
}

impl WatermarkGroups {
    /// Announces a task. Until the result is dropped, no member runs ahead of the watermark that the task may still bring.
    pub(crate) fn starting_task(&self) -> StartingTask {
        let mut state = lock(&self.state);
        let starting = state.starting + 1;
        state.set_starting(starting);
        StartingTask { groups: self.clone() }
    }

    /// When [`take_reports`](Self::take_reports) has something to do.
    pub(crate) fn due(&self) -> Option<Instant> {
        lock(&self.state).groups.values().map(|entry| entry.report_at).min()
    }

    /// The local minimums that are due for the leader. Also drops the remote minimums that have lapsed.
    pub(crate) fn take_reports(&self, job: JobId, now: Instant) -> Vec<GroupWatermark> {
        let mut reports = Vec::new();
        for (name, entry) in lock(&self.state).groups.iter_mut().filter(|(_, entry)| entry.report_at <= now) {
            if entry.remote_until.take_if(|until| *until <= now).is_some() {
                entry.group.remote = None;
                entry.wake_resumed();
            }
            entry.report_at = now + entry.update_interval;
            let lifetime = 3 * entry.update_interval + LIFETIME_MARGIN;
            reports.push(GroupWatermark::new(job, name.clone(), entry.group.local_minimum(), lifetime));
        }
        reports
    }

    /// Takes the leader's answer to a report: the minimum of the other processes.
    pub(crate) fn set_remote(&self, remote: &GroupWatermark, now: Instant) {
        if let Some(entry) = lock(&self.state).groups.get_mut(&remote.group) {
            entry.remote_until = Some(now.checked_add(remote.lifetime).unwrap_or(now));
            entry.group.remote = Some(remote.watermark);
            entry.wake_resumed();
        }
    }
}

/// A task that is deployed and not built yet.
pub(crate) struct StartingTask {
    groups: WatermarkGroups,
}

impl StartingTask {
    /// Makes the task a member of a group, without a watermark. `waker` is called when one of its pauses is over.
    pub(super) fn join(&self, group: &str, update_interval: Duration, waker: Waker) -> Membership {
        let mut state = lock(&self.groups.state);
        let member = state.next_member;
        state.next_member += 1;
        let entry = state.groups.entry(group.to_owned()).or_insert_with(|| Entry {
            group: Group::default(),
            wakers: BTreeMap::new(),
            update_interval: update_interval.clamp(UPDATE_INTERVAL_MIN, UPDATE_INTERVAL_MAX),
            report_at: Instant::now(),
            remote_until: None,
        });
        entry.group.incomplete = true;
        entry.group.set(member, NO_WATERMARK);
        entry.wakers.insert(member, waker);
        Membership { groups: self.groups.clone(), group: group.to_owned(), member }
    }
}

impl Drop for StartingTask {
    fn drop(&mut self) {
        let mut state = lock(&self.groups.state);
        let starting = state.starting - 1;
        state.set_starting(starting);
    }
}

/// A subtask's place in a group. Dropping it leaves the group.
pub(super) struct Membership {
    groups: WatermarkGroups,
    group: String,
    member: MemberId,
}

impl Membership {
    /// Publishes the subtask's watermark, and has `decide` choose pauses from the group's minimum. Both happen under one lock, so
    /// that no wake-up is lost in between.
    pub(super) fn update(&self, watermark: i64, decide: impl FnOnce(i64) -> Pauses) -> Pauses {
        let mut state = lock(&self.groups.state);
        let Some(entry) = state.groups.get_mut(&self.group) else { return decide(UNLIMITED) };
        entry.group.set(self.member, watermark);
        entry.wake_resumed();
        let pauses = decide(entry.group.minimum());
        entry.group.wait(self.member, pauses.resumes_at);
        pauses
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        if let Some(entry) = lock(&self.groups.state).groups.get_mut(&self.group) {
            entry.group.remove(self.member);
            entry.wakers.remove(&self.member);
            entry.wake_resumed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RuntimeContext;

    #[test]
    fn the_minimum_of_other_processes_lapses_without_a_leader() {
        let (groups, job) = (WatermarkGroups::default(), JobId::from_bytes([1; 16]));
        let second = Duration::from_secs(1);
        let member = groups.starting_task().join("group", second, RuntimeContext::for_tests().waker());
        let is_paused = || member.update(100, |minimum| Pauses::decide(&[(None, 100)], minimum, 10)).subtask;
        assert!(!is_paused());

        let now = Instant::now();
        let at = |watermark| GroupWatermark::new(job, "group".to_owned(), watermark, 5 * second);
        assert_eq!(groups.take_reports(job, now), [at(100)]);
        assert!(groups.take_reports(job, now).is_empty());
        groups.set_remote(&at(0), now);
        assert_eq!(groups.take_reports(job, now + 4 * second), [at(100)], "a report has only the local minimum");
        assert!(is_paused());
        groups.take_reports(job, now + 5 * second);
        assert!(!is_paused());
    }
}
