//! The memory that the state of one slot may take, and how its stores divide it.
//!
//! A store that fits takes what it needs, as long as the slot has it. Each store has a right to an equal part in any case. Stores that have
//! spilled divide among them what the others leave.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use perennial_types::{KeyGroupRange, MaxParallelism};

use crate::{Run, SpillDirectory};

/// The memory for the state of one slot.
#[derive(Debug, Default)]
pub struct Budget {
    limit: AtomicU64,
    accounts: AtomicU64,
    spilled_accounts: AtomicU64,
    bytes: AtomicU64,
    spilled_bytes: AtomicU64,
}

impl Budget {
    /// A budget of so many bytes.
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { limit: limit.into(), ..Self::default() })
    }

    /// Bytes that the stores may take together.
    pub fn limit(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    /// Has the stores come down to half of what they take now. Returns the new limit.
    pub fn halve(&self) -> u64 {
        let limit = self.limit().min(self.used()) / 2;
        self.limit.store(limit, Relaxed);
        limit
    }

    /// Whether some state is on disk.
    pub fn has_spilled(&self) -> bool {
        self.spilled_accounts.load(Relaxed) > 0
    }

    /// Whether a snapshot of all stores would fit beside them, also if they grow while it is written.
    pub(crate) fn has_room_for_snapshot(&self) -> bool {
        !self.has_spilled() && self.used() <= self.limit() / 4
    }

    /// Bytes that the stores take, by their own estimates.
    pub fn used(&self) -> u64 {
        self.bytes.load(Relaxed)
    }
}

/// What is measured of the state of one operator.
#[derive(Debug, Default)]
pub struct StateMeter {
    /// Estimated bytes in memory.
    pub memory_bytes: AtomicU64,
    /// Bytes of its files on the local disk.
    pub disk_bytes: AtomicU64,
    /// Blocks that were read from these files to find a key.
    pub disk_reads: AtomicU64,
}

/// Where the state of one operator of one subtask lives.
#[derive(Debug, Clone)]
pub struct StateHome {
    /// Its memory.
    pub budget: Arc<Budget>,
    /// Where the rest goes.
    pub directory: Arc<SpillDirectory>,
    /// Key groups of the subtask.
    pub groups: KeyGroupRange,
    /// Key groups of its vertex.
    pub max_parallelism: MaxParallelism,
    /// What is measured of it.
    pub meter: Arc<StateMeter>,
    /// The version in which its runs are written, from 1 to [`Run::VERSION`].
    pub run_version: u32,
}

impl StateHome {
    /// For a subtask that has all keys, with so many bytes of its own.
    pub fn alone(limit: u64) -> Self {
        let max_parallelism = MaxParallelism::default_for(1);
        Self {
            budget: Budget::new(limit),
            directory: SpillDirectory::below(std::env::temp_dir()),
            groups: KeyGroupRange::of_subtask(0, max_parallelism, 1),
            max_parallelism,
            meter: Arc::default(),
            run_version: Run::VERSION,
        }
    }
}

/// What one store or queue takes of its budget.
#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) home: StateHome,
    bytes: u64,
    disk_bytes: u64,
    pub(crate) has_spilled: bool,
    /// Whether it may take more than a quarter of the budget before it spills.
    pub(crate) may_take_all: bool,
}

impl Account {
    pub(crate) fn open(home: &StateHome) -> Self {
        home.budget.accounts.fetch_add(1, Relaxed);
        Self { home: home.clone(), bytes: 0, disk_bytes: 0, has_spilled: false, may_take_all: true }
    }

    /// Says what it takes now, in memory and on disk.
    pub(crate) fn set(&mut self, bytes: u64, disk_bytes: u64) {
        let StateHome { budget, meter, .. } = &self.home;
        // Sums wrap around, so a step down is added like a step up.
        let more = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        budget.bytes.fetch_add(more, Relaxed);
        budget.spilled_bytes.fetch_add(if self.has_spilled { more } else { 0 }, Relaxed);
        meter.memory_bytes.fetch_add(more, Relaxed);
        meter
            .disk_bytes
            .fetch_add(disk_bytes.wrapping_sub(std::mem::replace(&mut self.disk_bytes, disk_bytes)), Relaxed);
    }

    /// From now on it keeps to its share.
    pub(crate) fn spill(&mut self) {
        if !std::mem::replace(&mut self.has_spilled, true) {
            self.home.budget.spilled_accounts.fetch_add(1, Relaxed);
            self.home.budget.spilled_bytes.fetch_add(self.bytes, Relaxed);
        }
    }

    /// Bytes that it may take at this moment. Others may still be on their way down to their shares.
    pub(crate) fn share_at_once(&self) -> u64 {
        self.share().min(if self.has_spilled { self.free() } else { u64::MAX })
    }

    fn free(&self) -> u64 {
        self.home.budget.limit().saturating_sub(self.home.budget.used().saturating_sub(self.bytes))
    }

    /// Bytes that it may take.
    pub(crate) fn share(&self) -> u64 {
        let Budget { limit, accounts, spilled_accounts, bytes, spilled_bytes } = &*self.home.budget;
        let (limit, all) = (limit.load(Relaxed), bytes.load(Relaxed));
        let left = match self.has_spilled {
            true => {
                limit.saturating_sub(all.saturating_sub(spilled_bytes.load(Relaxed)))
                    / spilled_accounts.load(Relaxed).max(1)
            }
            false => self.free(),
        };
        let share = left.max(limit / accounts.load(Relaxed).max(1));
        if self.has_spilled || self.may_take_all { share } else { share.min(limit / 4) }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set(0, 0);
        self.home.budget.accounts.fetch_sub(1, Relaxed);
        self.home.budget.spilled_accounts.fetch_sub(self.has_spilled.into(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_borrow_what_others_leave_and_keep_their_part() {
        let home = StateHome::alone(900);
        let [mut first, mut second, mut third] = [(); 3].map(|()| Account::open(&home));
        assert_eq!(first.share(), 900);
        first.set(800, 0);
        assert_eq!((first.share(), second.share()), (900, 300));
        second.set(300, 0);
        assert_eq!(first.share(), 600);
        first.spill();
        second.spill();
        third.set(100, 7);
        assert_eq!((first.share(), second.share()), (400, 400));
        drop((first, third));
        assert_eq!((second.share(), home.budget.used(), home.meter.disk_bytes.load(Relaxed)), (900, 300, 0));
        assert_eq!(home.budget.halve(), 150);
    }
}
