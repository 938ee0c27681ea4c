//! The index of the windows of one key that are not in use.
//!
//! The index names no type of a job, so jobs do not compile its trees again.

use std::collections::{BTreeMap, BTreeSet};

use perennial_types::heap::{allocation, btree};

use super::TimeWindow;
use super::trigger::{Both, Domain};

/// Finds parked windows by their bounds and by their times. A *rank* ascends with a window's position in the list of all windows of its
/// key. A *slot* is a position in the owner's list of parked windows, which grows by `push` and shrinks by `swap_remove`.
#[derive(Clone, Default)]
pub(super) struct ParkedIndex {
    slot_by_rank: BTreeMap<u64, usize>,
    rank_by_slot: Vec<u64>,
    by_window: BTreeSet<(TimeWindow, u64)>,
    by_look: Both<BTreeSet<(i64, u64)>>,
    /// The rank of each open window, as of the last selection.
    pub(super) open_ranks: Vec<u64>,
}

/// Where a window is stored.
pub(super) enum Position {
    Open(usize),
    Parked(usize),
}

impl ParkedIndex {
    pub(super) fn last_rank(&self) -> Option<u64> {
        self.slot_by_rank.keys().next_back().copied()
    }

    /// Follows the list of open windows, which has grown or shrunk at its end.
    pub(super) fn resize_ranks(&mut self, len: usize) {
        self.open_ranks.truncate(len);
        let next = self.last_rank().max(self.open_ranks.last().copied()).map_or(0, |last| last + 1);
        self.open_ranks.extend((next..).take(len - self.open_ranks.len()));
    }

    /// Adds a window in the next slot.
    pub(super) fn insert(&mut self, rank: u64, window: TimeWindow, looks: &Both<i64>) {
        self.by_look.event.insert((looks.event, rank));
        self.by_look.processing.insert((looks.processing, rank));
        self.by_window.insert((window, rank));
        self.slot_by_rank.insert(rank, self.rank_by_slot.len());
        self.rank_by_slot.push(rank);
    }

    /// Frees the slot of a window, and returns it. The window of the last slot moves there.
    pub(super) fn remove_slot(&mut self, rank: u64) -> Option<usize> {
        let slot = self.slot_by_rank.remove(&rank)?;
        self.rank_by_slot.swap_remove(slot);
        if let Some(moved) = self.rank_by_slot.get(slot) {
            self.slot_by_rank.insert(*moved, slot);
        }
        Some(slot)
    }

    /// Counts a window whose slot was removed as open. Returns its position among the open windows.
    pub(super) fn reopen(&mut self, rank: u64, window: TimeWindow, looks: &Both<i64>) -> usize {
        self.by_look.event.remove(&(looks.event, rank));
        self.by_look.processing.remove(&(looks.processing, rank));
        self.by_window.remove(&(window, rank));
        let position = self.open_ranks.partition_point(|other| *other < rank);
        self.open_ranks.insert(position, rank);
        position
    }

    /// The rank of the window with these bounds.
    pub(super) fn find(&self, window: TimeWindow) -> Option<u64> {
        self.by_window.range((window, 0)..=(window, u64::MAX)).next().map(|(_, rank)| *rank)
    }

    /// The rank of the last session that touches a window.
    pub(super) fn last_touching(&self, window: &TimeWindow) -> Option<u64> {
        let bound = (TimeWindow { start: window.end, end: i64::MAX }, u64::MAX);
        self.by_window.range(..=bound).next_back().filter(|(last, _)| last.intersects(window)).map(|(_, rank)| *rank)
    }

    /// The rank of a window that has a timer, or is over, at `time`.
    pub(super) fn first_due(&mut self, domain: Domain, time: i64) -> Option<u64> {
        self.by_look.of(domain).first().filter(|(look, _)| *look <= time).map(|(_, rank)| *rank)
    }

    /// When the next timer is due, or the next window is over.
    pub(super) fn next_looks(&self) -> Both<i64> {
        let first = |looks: &BTreeSet<(i64, u64)>| looks.first().map_or(i64::MAX, |(time, _)| *time);
        Both { event: first(&self.by_look.event), processing: first(&self.by_look.processing) }
    }

    /// All windows by rank. Open windows that have no rank yet come last.
    pub(super) fn order(&self, open_count: usize) -> Vec<Position> {
        let mut order = Vec::with_capacity(open_count + self.rank_by_slot.len());
        let mut parked = self.slot_by_rank.iter().peekable();
        for position in 0..open_count {
            let rank = self.open_ranks.get(position).unwrap_or(&u64::MAX);
            while let Some((_, slot)) = parked.next_if(|(earlier, _)| *earlier < rank) {
                order.push(Position::Parked(*slot));
            }
            order.push(Position::Open(position));
        }
        order.extend(parked.map(|(_, slot)| Position::Parked(*slot)));
        order
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let len = self.rank_by_slot.len();
        btree(len, size_of::<(u64, usize)>())
            + allocation(self.rank_by_slot.capacity() * size_of::<u64>())
            + btree(len, size_of::<(TimeWindow, u64)>())
            + 2 * btree(len, size_of::<(i64, u64)>())
    }
}
