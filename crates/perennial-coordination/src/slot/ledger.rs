//! Who holds which slot.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use perennial_types::{AllocationId, JobId, SlotIndex, TaskManagerId};

use super::relocation::{self, Counts};
use super::{Bin, Fault, pack, spread};
use crate::execution_graph::Assignment;

/// Slots promised to a job: as many as it asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The job.
    pub job: JobId,
    /// The slots, as many as it asked for.
    pub slots: Vec<Assignment>,
}

/// Why a job has to wait, in a sentence for people: what it needs, what there is, and where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// Slots needed.
    pub needed: u32,
    /// TaskManagers with their free and all their slots, by name.
    pub taskmanagers: Vec<(TaskManagerId, u32, u32)>,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let free: u32 = self.taskmanagers.iter().map(|(_, free, _)| free).sum();
        let plural = if self.needed == 1 { "" } else { "s" };
        write!(f, "needs {} slot{plural}, {free} {} free", self.needed, if free == 1 { "is" } else { "are" })?;
        if self.taskmanagers.is_empty() {
            return f.write_str(": no TaskManager is registered");
        }
        for (position, (id, free, total)) in self.taskmanagers.iter().enumerate() {
            // A cluster of hundreds of TaskManagers does not make the text unreadable.
            if position == SHORTAGE_NAMES_MAX {
                return write!(f, ", and {} more", self.taskmanagers.len() - SHORTAGE_NAMES_MAX);
            }
            write!(f, "{} {id} has {free} of {total} free", if position == 0 { ":" } else { "," })?;
        }
        Ok(())
    }
}

/// TaskManagers named in the text of a [`Shortage`].
const SHORTAGE_NAMES_MAX: usize = 16;

#[derive(Debug, Clone, Copy)]
struct Holding {
    job: JobId,
    allocation: AllocationId,
}

/// Frees the slots of a job, or passes them to the next holder.
fn release_in(slots: &mut BTreeMap<SlotIndex, Holding>, job: JobId, next: Option<JobId>) {
    match next {
        Some(next) => slots.values_mut().filter(|holding| holding.job == job).for_each(|holding| holding.job = next),
        None => slots.retain(|_, holding| holding.job != job),
    }
}

/// What decides the turn of a waiting job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Priority {
    /// Earlier requests are served first, in milliseconds of the Unix epoch. That of a job whose tasks lack slots counts from its submission.
    pub since_ms: u64,
    /// For a job that has lost slots: how many it still holds without being able to use them.
    pub idle_slots: Option<u32>,
}

/// The slots of all registered TaskManagers, who holds them and who waits for some.
///
/// A holding may name a TaskManager that is not registered: a new leader knows from the log which job holds what before
/// the TaskManagers have come to it.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Slot count of each registered TaskManager.
    registered: BTreeMap<TaskManagerId, u32>,
    holdings: BTreeMap<TaskManagerId, BTreeMap<SlotIndex, Holding>>,
    /// Jobs without their slots, in the order in which they are served.
    waiting: VecDeque<(JobId, u32)>,
    priorities: BTreeMap<JobId, Priority>,
    /// Registered TaskManagers that are being released. None of their slots is free.
    cordoned: BTreeSet<TaskManagerId>,
    /// Whether slots are packed instead of spread.
    packs: bool,
    /// Jobs that hold transferred slots, which their next grant hands out.
    successors: BTreeSet<JobId>,
    /// For a job that is being stopped, the job that gets the slots which it gives back.
    next_holders: BTreeMap<JobId, JobId>,
}

impl Ledger {
    /// A TaskManager offers its slots. Registering again, with the same or another number, changes no holding.
    pub fn register(&mut self, taskmanager: TaskManagerId, slots: u32) {
        self.registered.insert(taskmanager, slots);
    }

    /// A TaskManager is gone. What was held on it stays held until its jobs release it, but nothing is free there.
    pub fn lose(&mut self, taskmanager: &TaskManagerId) {
        self.registered.remove(taskmanager);
        self.cordoned.remove(taskmanager);
    }

    /// Whether a TaskManager is being released.
    pub fn is_cordoned(&self, taskmanager: &TaskManagerId) -> bool {
        self.cordoned.contains(taskmanager)
    }

    pub(crate) fn is_registered(&self, taskmanager: &TaskManagerId) -> bool {
        self.registered.contains_key(taskmanager)
    }

    pub(crate) fn cordon(&mut self, taskmanager: TaskManagerId) {
        self.cordoned.insert(taskmanager);
    }

    pub(crate) fn uncordon(&mut self, taskmanager: &TaskManagerId) {
        self.cordoned.remove(taskmanager);
    }

    pub(crate) fn enable_packing(&mut self) {
        self.packs = true;
    }

    /// The TaskManagers that are registered or on which slots are held, without cordoned ones. Those that are not registered are
    /// assumed to have `default_slots`.
    pub(crate) fn usage(&self, default_slots: u32) -> BTreeMap<TaskManagerId, Bin> {
        let names = self.registered.keys().chain(self.holdings.keys()).filter(|name| !self.is_cordoned(name));
        let bin = |name| {
            let used = self.holdings.get(name).map_or(0, BTreeMap::len) as u32;
            Bin { total: self.registered.get(name).copied().unwrap_or(default_slots).max(used), used }
        };
        names.map(|name| (name.clone(), bin(name))).collect()
    }

    /// The requests that are not granted yet, the oldest first, without the slots that were transferred to their jobs.
    pub(crate) fn requests(&self) -> impl Iterator<Item = (JobId, u32)> {
        self.waiting.iter().map(|&(job, need)| {
            let held = || self.holdings().filter(|(holder, at)| *holder == job && self.is_registered(&at.taskmanager));
            let transferred = if self.successors.contains(&job) { held().count() as u32 } else { 0 };
            (job, need.saturating_sub(transferred))
        })
    }

    /// What jobs hold by the promises of earlier leaders, each with whether the task there has finished, and those that hold nothing.
    ///
    /// Several may name one slot: it was given away after an earlier leader had lost what ran there. The newest of them holds.
    /// A task that has finished needs no slot, so it holds one only if no other does.
    pub fn recover(mut promises: Vec<(JobId, Assignment, bool)>) -> (Self, BTreeSet<AllocationId>) {
        promises.sort_by_key(|(_, at, has_finished)| (*has_finished, Reverse(at.allocation)));
        let (mut this, mut lost) = (Self::default(), BTreeSet::new());
        for (job, at, _) in promises {
            let slots = this.holdings.entry(at.taskmanager).or_default();
            let holding = slots.entry(at.slot).or_insert(Holding { job, allocation: at.allocation });
            if holding.allocation != at.allocation {
                lost.insert(at.allocation);
            }
        }
        (this, lost)
    }

    /// A job asks for slots. They come, together, from [`grant`](Self::grant). A second request replaces the first; one for
    /// none takes it back.
    pub fn request(&mut self, job: JobId, count: u32) {
        if count == 0 {
            return self.waiting.retain(|(waiting, _)| *waiting != job);
        }
        match self.waiting.iter_mut().find(|(waiting, _)| *waiting == job) {
            Some((_, wanted)) => *wanted = count,
            None => self.waiting.push_back((job, count)),
        }
    }

    /// Gives the request of a job its turn. Requests without one come last, in the order in which they were made.
    pub fn prioritize(&mut self, job: JobId, priority: Priority) {
        self.priorities.insert(job, priority);
    }

    /// The waiting jobs that are to release their idle slots, so that as many of the jobs that have lost slots run as fit, oldest
    /// first. Each is named once for its request. To be called after [`grant`](Self::grant).
    pub fn reclaim(&mut self) -> Vec<JobId> {
        let displaced =
            self.waiting.iter().filter_map(|(job, need)| Some((*job, *need, self.priorities.get(job)?.idle_slots?)));
        let displaced: Vec<(JobId, u32, u32)> = displaced.collect();
        let free = self.free();
        let mut left = free + displaced.iter().map(|(.., idle)| idle).sum::<u32>();
        let (mut needed, mut others) = (0, Vec::new());
        for (job, need, idle) in displaced {
            match left.checked_sub(need + idle) {
                Some(rest) => (left, needed) = (rest, needed + need),
                None if idle > 0 => others.push(job),
                None => {}
            }
        }
        let (mut available, mut reclaimed) = (free, Vec::new());
        while available < needed
            && let Some(youngest) = others.pop()
        {
            available += self.priorities.get_mut(&youngest).and_then(|of| of.idle_slots.replace(0)).unwrap_or(0);
            reclaimed.push(youngest);
        }
        reclaimed
    }

    /// Those of `jobs`, in their order, whose slots on a TaskManager that is not registered can be replaced by free ones.
    pub fn movable(&self, taskmanager: &TaskManagerId, mut jobs: Vec<JobId>) -> Vec<JobId> {
        let mut free = self.free();
        jobs.retain(|job| {
            let held = self.jobs_on(taskmanager).filter(|holder| holder == job).count() as u32;
            free.checked_sub(held).inspect(|rest| free = *rest).is_some()
        });
        jobs
    }

    fn free(&self) -> u32 {
        self.registered.keys().map(|name| self.free_on(name)).sum()
    }

    /// A job gives back one slot. One that it holds under another allocation stays.
    pub fn release_slot(&mut self, job: JobId, at: &Assignment) {
        if let Some(slots) = self.holdings.get_mut(&at.taskmanager) {
            slots.retain(|slot, held| (*slot, held.job, held.allocation) != (at.slot, job, at.allocation));
            if slots.is_empty() {
                self.holdings.remove(&at.taskmanager);
            }
        }
    }

    /// A job gives back what it holds on one TaskManager.
    pub fn release_on(&mut self, job: JobId, taskmanager: &TaskManagerId) {
        if let Some(slots) = self.holdings.get_mut(taskmanager) {
            release_in(slots, job, self.next_holders.get(&job).copied());
            if slots.is_empty() {
                self.holdings.remove(taskmanager);
            }
        }
    }

    /// A job gives back all it holds and wants nothing more.
    pub fn release(&mut self, job: JobId) {
        self.successors.remove(&job);
        self.priorities.remove(&job);
        self.waiting.retain(|(waiting, _)| *waiting != job);
        self.next_holders.retain(|_, next| *next != job);
        let next = self.next_holders.remove(&job);
        self.holdings.retain(|_, slots| {
            release_in(slots, job, next);
            !slots.is_empty()
        });
    }

    /// Reserves the slots of a job for its successor, so that no waiting job takes them. The successor must ask for slots
    /// only after the job has ended.
    pub fn transfer(&mut self, job: JobId, successor: JobId) {
        let holdings = self.holdings.values_mut().flat_map(BTreeMap::values_mut);
        holdings.filter(|holding| holding.job == job).for_each(|holding| holding.job = successor);
        self.request(successor, 0);
        self.successors.insert(successor);
        self.next_holders.remove(&job);
        self.next_holders.values_mut().filter(|next| **next == job).for_each(|next| *next = successor);
    }

    /// Reserves the slots that a job gives back when it ends. A [`transfer`](Self::transfer) has to follow before the successor asks
    /// for slots.
    pub fn transfer_on_release(&mut self, job: JobId, successor: JobId) {
        self.next_holders.insert(job, successor);
    }

    /// Takes `need` slots or none, transferred ones first. Transferred slots that are left over become free.
    fn take_transferred(
        &mut self,
        job: JobId,
        need: u32,
        mut allocation: impl FnMut() -> AllocationId,
    ) -> Option<Vec<Assignment>> {
        let held: Vec<Assignment> = self.holdings().filter(|(holder, _)| *holder == job).map(|(_, at)| at).collect();
        let is_offered =
            |at: &&Assignment| self.registered.get(&at.taskmanager).is_some_and(|total| at.slot.0 < *total);
        let mut slots: Vec<Assignment> = held.iter().filter(is_offered).cloned().collect();
        // In the order of their first grant, so that subtasks return to their local state.
        slots.sort_by_key(|at| at.allocation);
        slots.truncate(need as usize);
        let more =
            self.take(job, need - slots.len() as u32, self.registered.keys().cloned().collect(), &mut allocation)?;
        held.iter().for_each(|at| self.release_slot(job, at));
        slots.extend(more);
        for at in &mut slots {
            at.allocation = allocation();
            let holding = Holding { job, allocation: at.allocation };
            self.holdings.entry(at.taskmanager.clone()).or_default().insert(at.slot, holding);
        }
        self.successors.remove(&job);
        Some(slots)
    }

    /// Serves every waiting job that can be served now. `allocation` makes a fresh id for each slot.
    pub fn grant(&mut self, mut allocation: impl FnMut() -> AllocationId) -> Vec<Grant> {
        let mut grants = Vec::new();
        // Successors come first, because they may free slots.
        let since_ms = |job: &JobId| self.priorities.get(job).map_or(u64::MAX, |priority| priority.since_ms);
        self.waiting.make_contiguous().sort_by_key(|(job, _)| (!self.successors.contains(job), since_ms(job)));
        for (job, need) in std::mem::take(&mut self.waiting) {
            let slots = if self.successors.contains(&job) {
                self.take_transferred(job, need, &mut allocation)
            } else {
                self.take(job, need, self.registered.keys().cloned().collect(), &mut allocation)
            };
            match slots {
                Some(slots) => grants.push(Grant { job, slots }),
                None => self.waiting.push_back((job, need)),
            }
        }
        grants
    }

    /// Grants replacements for some of a job's `slots`, so that none of `faults` affects them: pairs of the old and the new one. Grants
    /// nothing if that is impossible. The job holds the old slots until it releases them.
    pub fn relocate(
        &mut self,
        job: JobId,
        slots: &[Assignment],
        faults: &[Fault],
        allocation: impl FnMut() -> AllocationId,
    ) -> Vec<(Assignment, Assignment)> {
        let mut held = Counts::new();
        slots.iter().for_each(|at| *held.entry(&at.taskmanager).or_default() += 1);
        let free: Counts<'_> = self.registered.keys().map(|name| (name, self.free_on(name))).collect();
        let Some(usable) = relocation::usable(&held, &free, faults) else { return Vec::new() };
        let old: Vec<Assignment> = slots.iter().filter(|at| !usable.contains(&at.taskmanager)).cloned().collect();
        let new = self.take(job, old.len() as u32, usable.into_iter().cloned().collect(), allocation);
        old.into_iter().zip(new.unwrap_or_default()).collect()
    }

    /// Takes `need` slots on the TaskManagers `names`, or none.
    fn take(
        &mut self,
        job: JobId,
        need: u32,
        names: Vec<TaskManagerId>,
        mut allocation: impl FnMut() -> AllocationId,
    ) -> Option<Vec<Assignment>> {
        let bin = |name| {
            let total = self.registered.get(name).copied().unwrap_or(0);
            Bin { total, used: total - self.free_on(name) }
        };
        let bins: Vec<Bin> = names.iter().map(bin).collect();
        let mut slots = Vec::with_capacity(need as usize);
        let place = if self.packs { pack } else { spread };
        for taskmanager in place(need, &bins)?.into_iter().filter_map(|position| names.get(position)) {
            let held = self.holdings.entry(taskmanager.clone()).or_default();
            let total = self.registered.get(taskmanager).copied().unwrap_or(0);
            let slot = (0..total).map(SlotIndex).find(|slot| !held.contains_key(slot))?;
            let allocation = allocation();
            held.insert(slot, Holding { job, allocation });
            slots.push(Assignment { taskmanager: taskmanager.clone(), slot, allocation });
        }
        Some(slots)
    }

    /// Jobs that wait, with the reason.
    pub fn waiting(&self) -> impl Iterator<Item = (JobId, Shortage)> {
        let taskmanagers: Vec<_> =
            self.registered.iter().map(|(id, total)| (id.clone(), self.free_on(id), *total)).collect();
        self.waiting
            .iter()
            .map(move |(job, needed)| (*job, Shortage { needed: *needed, taskmanagers: taskmanagers.clone() }))
    }

    /// Slots of a registered TaskManager that no job holds.
    pub fn free_on(&self, taskmanager: &TaskManagerId) -> u32 {
        if self.is_cordoned(taskmanager) {
            return 0;
        }
        let total = self.registered.get(taskmanager).copied().unwrap_or(0);
        let held = self.holdings.get(taskmanager).map_or(0, |slots| slots.range(..SlotIndex(total)).count());
        total - held as u32
    }

    /// The holder of each slot of a TaskManager that is held.
    pub fn jobs_on(&self, taskmanager: &TaskManagerId) -> impl Iterator<Item = JobId> {
        self.holdings.get(taskmanager).into_iter().flat_map(|slots| slots.values()).map(|holding| holding.job)
    }

    /// Every slot held, with its holder.
    pub fn holdings(&self) -> impl Iterator<Item = (JobId, Assignment)> {
        self.holdings.iter().flat_map(|(taskmanager, slots)| {
            slots.iter().map(|(slot, holding)| {
                let at = Assignment { taskmanager: taskmanager.clone(), slot: *slot, allocation: holding.allocation };
                (holding.job, at)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use perennial_types::LeaderEpoch;
    use proptest::prelude::*;

    use super::*;

    fn tm(name: &str) -> TaskManagerId {
        TaskManagerId(name.to_owned())
    }

    fn job(number: u8) -> JobId {
        JobId::from_bytes([number; 16])
    }

    fn allocations() -> impl FnMut() -> AllocationId {
        let mut next = 0u128;
        move || {
            next += 1;
            AllocationId::from_bytes(next.to_be_bytes())
        }
    }

    #[test]
    fn idle_slots_go_to_the_oldest_jobs_that_fit() {
        // The jobs from the oldest on, each with the slots that it lacks and its idle ones; and which jobs release theirs.
        type Row<'a> = (&'a [(u32, Option<u32>)], &'a [u8]);
        let rows: [Row<'_>; 6] = [
            (&[(1, Some(2)), (1, Some(2)), (1, Some(2))], &[2]),
            (&[(3, Some(2)), (1, Some(2)), (1, Some(2))], &[2, 1]),
            (&[(9, Some(2)), (1, Some(2))], &[0]),
            (&[(3, Some(2)), (3, Some(2))], &[]),
            (&[(1, Some(2)), (1, None)], &[]),
            (&[(1, Some(2)), (1, Some(0))], &[0]),
        ];
        for (jobs, expected) in rows {
            let mut ledger = Ledger::default();
            for (number, (need, idle_slots)) in jobs.iter().enumerate().rev() {
                ledger.request(job(number as u8), *need);
                ledger.prioritize(job(number as u8), Priority { since_ms: number as u64, idle_slots: *idle_slots });
            }
            assert!(ledger.grant(allocations()).is_empty());
            assert_eq!(ledger.reclaim(), Vec::from_iter(expected.iter().copied().map(job)), "{jobs:?}");
        }
    }

    #[test]
    fn jobs_move_off_a_suspect_as_far_as_slots_are_free() {
        let (mut ledger, mut allocation) = (Ledger::default(), allocations());
        ledger.register(tm("tm-a"), 5);
        [(1, 2), (2, 2), (3, 1)].into_iter().for_each(|(number, slots)| ledger.request(job(number), slots));
        assert_eq!(ledger.grant(&mut allocation).len(), 3);
        ledger.register(tm("tm-b"), 3);
        ledger.lose(&tm("tm-a"));
        assert_eq!(ledger.movable(&tm("tm-a"), vec![job(1), job(2), job(3)]), [job(1), job(3)]);
    }

    #[test]
    fn a_shortage_says_what_is_needed_and_where_slots_are() {
        let mut ledger = Ledger::default();
        ledger.request(job(1), 8);
        let text = |ledger: &Ledger| ledger.waiting().next().map(|(_, shortage)| shortage.to_string());
        assert_eq!(text(&ledger).as_deref(), Some("needs 8 slots, 0 are free: no TaskManager is registered"));
        ledger.register(tm("tm-b"), 2);
        ledger.register(tm("tm-a"), 2);
        assert!(ledger.grant(allocations()).is_empty());
        assert_eq!(
            text(&ledger).as_deref(),
            Some("needs 8 slots, 4 are free: tm-a has 2 of 2 free, tm-b has 2 of 2 free")
        );
    }

    #[test]
    fn a_successor_gets_the_slots_of_its_predecessor_before_any_waiting_job() {
        // (slots that the successor needs, whether a TaskManager is lost, jobs that are served)
        for (need, is_lost, served) in
            [(4, false, vec![job(2)]), (3, false, vec![job(2), job(3)]), (5, false, vec![]), (4, true, vec![])]
        {
            let mut ledger = Ledger::default();
            let mut allocation = allocations();
            ledger.register(tm("tm-a"), 2);
            ledger.register(tm("tm-b"), 2);
            ledger.request(job(1), 4);
            ledger.request(job(3), 1);
            let before = ledger.grant(&mut allocation).remove(0).slots;
            ledger.transfer(job(1), job(2));
            ledger.release(job(1));
            assert!(ledger.grant(&mut allocation).is_empty());
            if is_lost {
                ledger.lose(&tm("tm-b"));
            }
            ledger.request(job(2), need);
            let grants = ledger.grant(&mut allocation);
            assert_eq!(grants.iter().map(|grant| grant.job).collect::<Vec<_>>(), served);
            for (new, old) in grants.iter().take(1).flat_map(|grant| &grant.slots).zip(&before) {
                assert_eq!((&new.taskmanager, new.slot), (&old.taskmanager, old.slot));
                assert!(new.allocation > old.allocation);
            }
        }
    }

    #[test]
    fn a_job_that_cannot_be_served_does_not_hold_up_a_smaller_one() {
        let mut ledger = Ledger::default();
        ledger.register(tm("tm-a"), 2);
        ledger.request(job(1), 3);
        ledger.request(job(2), 2);
        let grants = ledger.grant(allocations());
        assert_eq!(grants.iter().map(|grant| grant.job).collect::<Vec<_>>(), [job(2)]);
        ledger.release(job(2));
        ledger.register(tm("tm-b"), 1);
        assert_eq!(ledger.grant(allocations()).len(), 1);
    }

    #[test]
    fn what_the_log_says_is_held_is_not_given_away_when_its_taskmanager_comes() {
        let allocation = |number| AllocationId::numbered(LeaderEpoch(1), number);
        let promise = |holder, slot, number, has_finished| {
            let at = Assignment { taskmanager: tm("tm-a"), slot: SlotIndex(slot), allocation: allocation(number) };
            (job(holder), at, has_finished)
        };
        let promises =
            [promise(2, 0, 8, false), promise(1, 0, 9, false), promise(3, 0, 10, true), promise(1, 0, 9, true)];
        let (mut ledger, lost) = Ledger::recover(promises.to_vec());
        assert_eq!(lost, BTreeSet::from([8, 10].map(allocation)), "the newest holds, unless its task has finished");
        assert!(ledger.jobs_on(&tm("tm-a")).eq([job(1)]));
        ledger.register(tm("tm-a"), 2);
        ledger.request(job(2), 1);
        let grants = ledger.grant(allocations());
        assert_eq!(grants[0].slots[0].slot, SlotIndex(1));
        assert_eq!(ledger.free_on(&tm("tm-a")), 0);
    }

    #[derive(Debug, Clone)]
    enum Step {
        Register(u8, u32),
        Lose(u8),
        Request(u8, u32),
        Release(u8),
        ReleaseOn(u8, u8),
        ReleaseFirst(u8),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (0u8..3, 0u32..5).prop_map(|(id, slots)| Step::Register(id, slots)),
            (0u8..3).prop_map(Step::Lose),
            (0u8..5, 0u32..6).prop_map(|(id, count)| Step::Request(id, count)),
            (0u8..5).prop_map(Step::Release),
            (0u8..5, 0u8..3).prop_map(|(id, at)| Step::ReleaseOn(id, at)),
            (0u8..5).prop_map(Step::ReleaseFirst),
        ]
    }

    proptest! {
        #![proptest_config(seeded(256))]

        /// Whatever happens, no slot is promised twice and every grant is whole.
        #[test]
        fn slots_are_never_held_twice(steps in proptest::collection::vec(step(), 0..40)) {
            let mut ledger = Ledger::default();
            let mut allocation = allocations();
            for step in steps {
                match step {
                    Step::Register(id, slots) => ledger.register(tm(&id.to_string()), slots),
                    Step::Lose(id) => ledger.lose(&tm(&id.to_string())),
                    Step::Request(id, count) => ledger.request(job(id), count),
                    Step::Release(id) => ledger.release(job(id)),
                    Step::ReleaseOn(id, at) => ledger.release_on(job(id), &tm(&at.to_string())),
                    Step::ReleaseFirst(id) => {
                        let held = ledger.holdings().find(|(holder, _)| *holder == job(id));
                        if let Some((holder, at)) = held {
                            ledger.release_slot(holder, &at);
                            prop_assert!(ledger.holdings().all(|(_, other)| other.allocation != at.allocation));
                        }
                    }
                }
                let before: Vec<_> = ledger.holdings().collect();
                let wanted: BTreeMap<_, _> = ledger.waiting().map(|(job, short)| (job, short.needed)).collect();
                for grant in ledger.grant(&mut allocation) {
                    prop_assert_eq!(Some(&(grant.slots.len() as u32)), wanted.get(&grant.job));
                    for slot in &grant.slots {
                        let taken = before.iter().any(|(_, at)| (&at.taskmanager, at.slot) == (&slot.taskmanager, slot.slot));
                        prop_assert!(!taken, "{:?} was held", slot);
                    }
                }
                let all: Vec<_> = ledger.holdings().map(|(_, at)| at.allocation).collect();
                prop_assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
            }
        }
    }
}
