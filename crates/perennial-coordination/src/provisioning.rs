//! How many TaskManagers should run, and which ones to release.
//!
//! Demand is what the [`Ledger`] knows: the slots that jobs hold, and those that they request to start, restart or rescale. The number
//! rises at once with demand and falls only after the idle timeout. Nothing is stored: a new leader derives it from the same inputs.
//!
//! A TaskManager is cordoned in the step that chooses it for release, so it cannot become busy while the provider stops it.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use perennial_types::config::options;
use perennial_types::{Configuration, JobId, TaskManagerId};

use crate::slot::{Bin, Ledger};

/// A released TaskManager that is still registered after this time is used again.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for a needed TaskManager to register, which may include starting a machine and pulling an image.
pub const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(180);

/// Releases at an unchanged count after which the provider is taken to start TaskManagers that nobody needs.
const SURPLUS_RELEASES_MAX: u32 = 3;

/// The limits and timeouts of provisioning.
#[derive(Debug, Clone, Copy)]
pub struct Policy {
    /// Slots of a new TaskManager.
    slots: NonZeroU32,
    slots_min: u32,
    taskmanagers_max: u32,
    idle_timeout: Duration,
    /// Time in which running TaskManagers register with a new leader.
    warm_up: Duration,
}

/// No positive number of TaskManagers satisfies both limits.
#[derive(Debug, thiserror::Error)]
#[error(
    "slotmanager.number-of-slots.max is {max}, but must be at least {required}. Slots are added in whole TaskManagers, \
     so the minimum (slotmanager.number-of-slots.min, at least 1) is rounded up to a multiple of \
     taskmanager.numberOfTaskSlots"
)]
pub struct LimitsError {
    max: u32,
    required: u64,
}

impl Policy {
    /// Reads the options of the cluster.
    pub fn new(config: &Configuration) -> Result<Self, LimitsError> {
        let slots = config.get(&options::TASKMANAGER_SLOTS);
        let slots_min = config.get(&options::SLOTS_MIN);
        let max = config.get(&options::SLOTS_MAX).unwrap_or(u32::MAX);
        let required = u64::from(slots_min.max(1)).next_multiple_of(slots.get().into());
        if u64::from(max) < required {
            return Err(LimitsError { max, required });
        }
        Ok(Self {
            slots,
            slots_min,
            taskmanagers_max: max / slots,
            idle_timeout: config.get(&options::TASKMANAGER_IDLE_TIMEOUT),
            warm_up: config.get(&options::HEARTBEAT_TIMEOUT),
        })
    }

    /// The slots that can be started beside so many TaskManagers.
    pub fn headroom(&self, taskmanagers: u32) -> u32 {
        self.taskmanagers_max.saturating_sub(taskmanagers) * self.slots.get()
    }
}

/// What a provider has to bring about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target {
    /// TaskManagers that should run, without those in `release`.
    pub count: u32,
    /// False while a new leader may not know all TaskManagers: `count` is then only a lower bound.
    pub may_shrink: bool,
    /// TaskManagers on which jobs hold slots. They must keep running.
    pub busy: Vec<TaskManagerId>,
    /// Idle TaskManagers that may get tasks at any time.
    pub idle: Vec<TaskManagerId>,
    /// TaskManagers to stop: idle ones, and lost ones, which may not exist any more.
    pub release: Vec<TaskManagerId>,
    /// Whether TaskManagers are missing and none has been added for [`REGISTRATION_TIMEOUT`].
    pub is_overdue: bool,
    /// The lost ones among `release`. They may hang, so a provider has to stop them by name.
    pub lost: Vec<TaskManagerId>,
    /// Whether to replace the TaskManagers that are neither `busy` nor `idle`. True once in each [`REGISTRATION_TIMEOUT`] while overdue.
    pub replaces_unregistered: bool,
    /// Idle TaskManagers that are still registered long after their release.
    pub not_stopped: Vec<TaskManagerId>,
    /// Whether the provider keeps replacing released TaskManagers although the count has not changed.
    pub is_churning: bool,
}

/// See the [module](self). Times count from the start of the leadership.
#[derive(Debug)]
pub struct Provisioner {
    policy: Policy,
    /// The count of the last target; `None` during the warm-up.
    count: Option<u32>,
    idle_since: BTreeMap<TaskManagerId, Duration>,
    released_at: BTreeMap<TaskManagerId, Duration>,
    /// TaskManagers whose heartbeats timed out. They may hang or be cut off, so the provider may still count them.
    lost_at: BTreeMap<TaskManagerId, Duration>,
    /// Since when the count includes TaskManagers that are neither present nor needed.
    surplus_since: Option<Duration>,
    /// While TaskManagers are missing: how many are present, and since when.
    shortage: Option<(u32, Duration)>,
    unregistered_replaced_at: Option<Duration>,
    not_stopped: BTreeSet<TaskManagerId>,
    /// Releases of idle TaskManagers since the count last changed, and the time of the last one.
    surplus_releases: (u32, Duration),
}

impl Provisioner {
    /// A provisioner for this ledger, which packs slots from now on.
    pub fn new(policy: Policy, ledger: &mut Ledger) -> Self {
        ledger.enable_packing();
        Self {
            policy,
            count: None,
            idle_since: BTreeMap::new(),
            released_at: BTreeMap::new(),
            lost_at: BTreeMap::new(),
            surplus_since: None,
            shortage: None,
            unregistered_replaced_at: None,
            not_stopped: BTreeSet::new(),
            surplus_releases: (0, Duration::ZERO),
        }
    }

    /// Decides on the next target, and cordons the TaskManagers that it releases.
    pub fn plan(&mut self, ledger: &mut Ledger, now: Duration) -> Target {
        self.expire_releases(ledger, now);
        self.lost_at.retain(|name, _| !ledger.is_registered(name));
        let usage = ledger.usage(self.policy.slots.get());
        let idle = usage.iter().filter(|(_, bin)| bin.used == 0);
        self.idle_since = idle.map(|(name, _)| (name.clone(), *self.idle_since.get(name).unwrap_or(&now))).collect();
        let (needed, reserved) = self.needed(&usage, self.admit(ledger).0);

        let mut target = Target { count: needed, may_shrink: now >= self.policy.warm_up, ..Target::default() };
        for name in usage.into_keys() {
            match self.idle_since.get(&name) {
                None => target.busy.push(name),
                Some(since) if target.may_shrink && self.has_timed_out(*since, now) && !reserved.contains(&name) => {
                    target.release.push(name);
                }
                Some(_) => target.idle.push(name),
            }
        }
        let lost =
            self.lost_at.iter().filter(|(name, at)| self.has_timed_out(**at, now) && !target.busy.contains(name));
        target.lost = lost.filter(|_| target.may_shrink).map(|(name, _)| name.clone()).collect();
        target.release.extend(target.lost.clone());
        for name in &target.release {
            ledger.cordon(name.clone());
            self.released_at.insert(name.clone(), now);
        }
        let present = (target.busy.len() + target.idle.len()) as u32;
        let count_before = self.count;
        if target.may_shrink {
            target.count = self.next_count(needed, present, !target.release.is_empty(), now);
        }
        let unchanged = self.shortage.filter(|(before, _)| present <= *before);
        self.shortage = (present < needed).then(|| unchanged.unwrap_or((present, now)));
        target.is_overdue = self.shortage.is_some_and(|(_, since)| now.saturating_sub(since) >= REGISTRATION_TIMEOUT);
        target.replaces_unregistered = target.is_overdue
            && self.unregistered_replaced_at.is_none_or(|at| now.saturating_sub(at) >= REGISTRATION_TIMEOUT);
        if target.replaces_unregistered {
            self.unregistered_replaced_at = Some(now);
        }
        self.not_stopped.retain(|name| ledger.is_registered(name) && !target.busy.contains(name));
        target.not_stopped = self.not_stopped.iter().cloned().collect();
        target.is_churning = self.count_surplus_releases(&target, count_before, now) >= SURPLUS_RELEASES_MAX;
        target
    }

    /// A provider that does not count a TaskManager starts another in its place, and again after each release.
    fn count_surplus_releases(&mut self, target: &Target, count_before: Option<u32>, now: Duration) -> u32 {
        let (count, last) = self.surplus_releases;
        let has_ended = now.saturating_sub(last) > self.policy.idle_timeout.saturating_add(REGISTRATION_TIMEOUT);
        let count = if has_ended { 0 } else { count };
        self.surplus_releases = match target.release.len() > target.lost.len() {
            _ if count_before != self.count => (0, now),
            true => (count + 1, now),
            false => (count, last),
        };
        self.surplus_releases.0
    }

    /// The provider has not carried out the last target. Jobs may use the TaskManagers that it released until the next attempt,
    /// unless they `may_be_stopping`. The release of lost ones is always retried.
    pub fn abort(&mut self, ledger: &mut Ledger, target: &Target, may_be_stopping: bool) {
        if target.replaces_unregistered {
            self.unregistered_replaced_at = None;
        }
        if target.release.len() > target.lost.len() {
            self.surplus_releases.0 = self.surplus_releases.0.saturating_sub(1);
        }
        for name in target.release.iter().filter(|name| !may_be_stopping || self.lost_at.contains_key(name)) {
            self.released_at.remove(name);
            ledger.uncordon(name);
        }
    }

    /// The heartbeats of this TaskManager have timed out. Unless it returns, it is released after the idle timeout.
    pub fn mark_lost(&mut self, taskmanager: TaskManagerId, now: Duration) {
        self.released_at.remove(&taskmanager);
        self.lost_at.insert(taskmanager, now);
    }

    /// A slot was granted on this TaskManager. A short job may give it back before the next [`plan`](Self::plan).
    pub fn mark_used(&mut self, taskmanager: &TaskManagerId) {
        self.idle_since.remove(taskmanager);
    }

    /// The waiting jobs for which nothing is started, because they would exceed the maximum.
    pub fn over_limit(&self, ledger: &Ledger) -> BTreeSet<JobId> {
        self.admit(ledger).1
    }

    /// The slots that are held or that are requested within the maximum, and the jobs that do not fit. A job gets all its slots or
    /// none, so TaskManagers for a part of them would be wasted.
    fn admit(&self, ledger: &Ledger) -> (u32, BTreeSet<JobId>) {
        let slots_max = self.policy.headroom(0);
        let mut demand = ledger.holdings().count() as u32;
        let mut over_limit = BTreeSet::new();
        for (job, slots) in ledger.requests() {
            if slots <= slots_max.saturating_sub(demand) {
                demand += slots;
            } else {
                over_limit.insert(job);
            }
        }
        (demand, over_limit)
    }

    /// The number of TaskManagers for a demand in slots, and the idle ones that are part of it.
    fn needed(&self, usage: &BTreeMap<TaskManagerId, Bin>, demand: u32) -> (u32, BTreeSet<TaskManagerId>) {
        let (busy, mut idle): (Vec<_>, Vec<_>) = usage.iter().partition(|(_, bin)| bin.used > 0);
        let slots = demand.max(self.policy.slots_min);
        let mut missing = busy.iter().fold(slots, |missing, (_, bin)| missing.saturating_sub(bin.total));
        let mut reserved = BTreeSet::new();
        let mut unusable = self.lost_at.len() as u32;
        idle.sort_by_key(|(name, _)| Reverse(self.idle_since.get(*name)));
        for (name, bin) in idle {
            if bin.total == 0 {
                unusable += 1;
            } else if missing > 0 {
                missing = missing.saturating_sub(bin.total);
                reserved.insert(name.clone());
            }
        }
        let taskmanagers_for = |slots: u32| slots.div_ceil(self.policy.slots.get());
        // The provider counts lost, drained and unfit TaskManagers too. Without a bound, replacements that are unfit as well would raise
        // the number for ever.
        let replaced = if missing > 0 { taskmanagers_for(slots).min(unusable) } else { 0 };
        let needed = taskmanagers_for(missing).saturating_add((busy.len() + reserved.len()) as u32 + replaced);
        (needed.min(self.policy.taskmanagers_max).max(busy.len() as u32), reserved)
    }

    /// Only demand raises the count: following the TaskManagers that are present would adopt every extra pod of a rolling update.
    /// One that is absent stays in the count for the idle timeout, since a job that restarts is about to ask for it.
    fn next_count(&mut self, needed: u32, present: u32, releases: bool, now: Duration) -> u32 {
        let mut count = self.count.unwrap_or(present).max(needed);
        let justified = present.max(needed);
        let since = self.surplus_since.unwrap_or(now);
        if releases || self.has_timed_out(since, now) {
            count = count.min(justified);
        }
        self.surplus_since = (count > justified).then_some(since);
        *self.count.insert(count)
    }

    fn has_timed_out(&self, idle_since: Duration, now: Duration) -> bool {
        now.saturating_sub(idle_since) >= self.policy.idle_timeout
    }

    fn expire_releases(&mut self, ledger: &mut Ledger, now: Duration) {
        self.released_at.retain(|name, at| {
            // A new TaskManager may get the same name.
            self.idle_since.remove(name);
            let has_timed_out = now.saturating_sub(*at) >= RELEASE_TIMEOUT;
            if has_timed_out && ledger.is_cordoned(name) {
                self.not_stopped.insert(name.clone());
            }
            if self.lost_at.remove(name).is_some() || has_timed_out {
                ledger.uncordon(name);
            }
            ledger.is_cordoned(name)
        });
    }
}
