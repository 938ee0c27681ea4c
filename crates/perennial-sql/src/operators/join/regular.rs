//! The regular join keeps both sides and takes all changes.
//!
//! A row with many matches is joined over several calls, driven by timers. Later rows of its key wait in the backlog, which is
//! state, so a checkpoint can fall between two of those calls.

use std::convert::Infallible;
use std::ops::ControlFlow::{Break, Continue};

use perennial::{DecodeError, KeyState, Timer, UserError};
use perennial_sql_expr::{Row, RowKind, Value};
use perennial_sql_planner::calls::JoinKind;

use super::{Entries, Entry, JoinState, Matcher, Outcome, Probe, clear_if_empty};
use crate::operators::keyed::{Call, ROWS_PER_CALL, RowFunction, Side};
use crate::operators::rows::{Slot, hash, slots};
use crate::rejects::Rejected;

/// A busy key never expires as a whole. After this many new entries, a part of each side is searched for expired ones.
const SWEEP_INTERVAL: u64 = 16;

/// The entries in that part. At four for each new one, about a quarter of a busy key's entries are expired.
const SWEEP_ENTRIES: u64 = 4 * SWEEP_INTERVAL;

pub(super) struct RegularJoin {
    pub(super) matcher: Matcher,
    /// Of the left and the right side. With both, the engine expires idle keys.
    pub(super) ttls_ms: [Option<i64>; 2],
}

impl RowFunction<JoinState> for RegularJoin {
    fn on_row(
        &self,
        mut row: Row,
        state: &mut KeyState<'_, JoinState>,
        mut call: Call<'_, '_>,
    ) -> Result<(), UserError> {
        if self.matcher.kind != JoinKind::Inner {
            row.kind = if row.kind.is_retraction() { RowKind::Delete } else { RowKind::Insert };
        }
        if !self.matcher.can_match(call.side, &row) {
            self.matcher.emit_alone(call.side, row, 0, call.out);
            return Ok(());
        }
        if self.only_expiring_side() == Some(call.side) {
            state.postpone_expiry(self.ttl_ms(call.side), &mut call);
        }
        let probe = Probe::new(call.side, row, call.key.current_processing_time());
        if !state.backlog.is_empty() {
            let sequence = state.next_sequence();
            state.backlog.put(sequence, probe);
            return Ok(());
        }
        self.advance(probe, state, call.out, call.rejected)?;
        // No timer is sure to fire after the last watermark.
        while call.key.current_watermark() == i64::MAX
            && let Some(probe) = state.pop_backlog()
        {
            self.advance(probe, state, call.out, call.rejected)?;
        }
        end_call(state, call);
        Ok(())
    }

    fn on_timer(
        &self,
        timer: Timer,
        state: &mut KeyState<'_, JoinState>,
        mut call: Call<'_, '_>,
    ) -> Result<(), UserError> {
        if let Some(side) = self.only_expiring_side().filter(|_| timer.timestamp == state.expires_at) {
            self.expire(side, state, &mut call);
        }
        if let Some(probe) = state.pop_backlog() {
            self.advance(probe, state, call.out, call.rejected)?;
        }
        if state.backlog.is_empty() {
            call.key.delete_event_time_timer(i64::MAX);
        }
        end_call(state, call);
        Ok(())
    }

    fn state_prefetcher(&self) -> Option<fn(&JoinState)> {
        Some(|state| [&state.left, &state.right].into_iter().for_each(Entries::prefetch))
    }
}

fn end_call(state: &mut KeyState<'_, JoinState>, call: Call<'_, '_>) {
    if !state.backlog.is_empty() {
        call.key.register_processing_time_timer(0);
        // The end of the input does not wait for processing-time timers.
        call.key.register_event_time_timer(i64::MAX);
    }
    clear_if_empty(state);
}

impl RegularJoin {
    /// Applies a change, or a part of it and suspends the rest. The row's own side changes last.
    fn advance(
        &self,
        mut probe: Probe,
        state: &mut JoinState,
        out: &mut Vec<Row>,
        rejected: &mut Vec<Rejected>,
    ) -> Result<(), UserError> {
        let hash = hash(&probe.row.values);
        let is_retraction = probe.row.kind.is_retraction();
        let equal = self.find(state.side(probe.side), hash, &probe, None)?;
        if is_retraction && equal.is_none() {
            // It has expired.
            return Ok(());
        }
        let needs_scan = match probe.side {
            _ if self.matcher.emits_pairs() => true,
            Side::Left => !is_retraction,
            // Semi and anti joins count distinct right rows, so only the first and the last copy matter.
            Side::Right => equal.map_or(0, |found| found.copies) == u64::from(is_retraction),
        };
        let others = state.side(probe.side.other());
        if needs_scan && let Some(next) = self.scan(&mut probe, others, out, rejected)? {
            state.suspend(Probe { next, ..probe });
            return Ok(());
        }
        match equal {
            Some(found) if is_retraction => {
                remove_copy(state.side(probe.side), found.slot);
                probe.matches = found.matches;
            }
            _ => self.add_copy(state, hash, &probe, equal)?,
        }
        self.matcher.emit_alone(probe.side, probe.row, probe.matches, out);
        Ok(())
    }

    /// Joins a row with the other side. Returns where to continue if it has too many matches for one call.
    fn scan(
        &self,
        probe: &mut Probe,
        others: &mut Entries,
        out: &mut Vec<Row>,
        rejected: &mut Vec<Rejected>,
    ) -> Result<Option<Slot>, UserError> {
        let matcher = &self.matcher;
        let only_counts = !matcher.emits_pairs() && probe.side == Side::Left;
        let mut budget = ROWS_PER_CALL;
        others.scan_mut(probe.next.., |slot, entry| {
            if self.is_expired(probe.side.other(), entry, probe.arrived_at) {
                probe.copies_done = 0;
                return Ok(Continue(()));
            }
            let mut other = entry.row.values(probe.row.values.len())?;
            let outcome = match probe.copies_done {
                0 => matcher.test(
                    probe.side,
                    &probe.row,
                    &other,
                    if only_counts { 1 } else { entry.copies },
                    rejected,
                )?,
                _ => Outcome::Match,
            };
            if outcome == Outcome::Mismatch {
                return Ok(Continue(()));
            }
            if only_counts {
                probe.matches += 1;
                return Ok(Continue(()));
            }
            let matches =
                if probe.row.kind.is_retraction() { entry.matches.saturating_sub(1) } else { entry.matches + 1 };
            while probe.copies_done < entry.copies {
                // A rejected pair has been reported with all its copies.
                if budget == 0 && outcome == Outcome::Match {
                    return Ok(Break(*slot));
                }
                budget = budget.saturating_sub(1);
                probe.copies_done += 1;
                let other = if probe.copies_done == entry.copies { std::mem::take(&mut other) } else { other.clone() };
                self.emit_match(probe, other, outcome, [entry.matches, matches], out);
            }
            probe.copies_done = 0;
            if matcher.counts_matches(probe.side) {
                probe.matches += entry.copies;
            }
            if matcher.counts_matches(probe.side.other()) {
                entry.matches = matches;
            }
            Ok(Continue(()))
        })
    }

    /// Emits the changes for one matching row, given its number of matches before and after.
    fn emit_match(&self, probe: &Probe, other: Vec<Value>, outcome: Outcome, matches: [u64; 2], out: &mut Vec<Row>) {
        let side = probe.side.other();
        let [was_alone, is_alone] = matches.map(|matches| self.matcher.appears_alone(side, matches));
        if was_alone && !is_alone {
            out.push(self.matcher.alone(side, RowKind::Delete, other.clone()));
        }
        let alone = (is_alone && !was_alone).then(|| self.matcher.alone(side, RowKind::Insert, other.clone()));
        if self.matcher.emits_pairs() && outcome == Outcome::Match {
            out.push(self.matcher.pair(probe.side, &probe.row, other));
        }
        out.extend(alone);
    }

    /// The live entry that equals the probe's row, and has this number of matches if one is given.
    fn find(
        &self,
        entries: &Entries,
        hash: i64,
        probe: &Probe,
        matches: Option<u64>,
    ) -> Result<Option<Found>, DecodeError> {
        entries.scan(slots(hash, hash), |slot, entry| {
            let is_equal = !self.is_expired(probe.side, entry, probe.arrived_at)
                && matches.is_none_or(|matches| matches == entry.matches)
                && entry.row.row()?.values == probe.row.values;
            let found = Found { slot: *slot, copies: entry.copies, matches: entry.matches };
            Ok(if is_equal { Break(found) } else { Continue(()) })
        })
    }

    fn add_copy(
        &self,
        state: &mut JoinState,
        hash: i64,
        probe: &Probe,
        mut equal: Option<Found>,
    ) -> Result<(), DecodeError> {
        let entries = state.side(probe.side);
        // An older copy also counts matches that have expired since.
        if equal.is_some_and(|found| found.matches != probe.matches) {
            equal = self.find(entries, hash, probe, Some(probe.matches))?;
        }
        if let Some(entry) = equal.and_then(|found| entries.get_mut(&found.slot)) {
            entry.copies += 1;
            entry.written_at = probe.arrived_at;
            return Ok(());
        }
        state.insert(probe.side, hash, Entry { written_at: probe.arrived_at, ..Entry::new(&probe.row, probe.matches) });
        if self.ttls_ms != [None; 2] && state.sequence.is_multiple_of(SWEEP_INTERVAL) {
            // Multiples of the golden ratio cover the range of hashes evenly, without a stored cursor.
            let start = i64::from(((state.sequence / SWEEP_INTERVAL) as u32).wrapping_mul(0x9e37_79b9));
            self.sweep(Side::Left, &mut state.left, start, probe.arrived_at);
            self.sweep(Side::Right, &mut state.right, start, probe.arrived_at);
        }
        Ok(())
    }

    fn ttl_ms(&self, side: Side) -> Option<i64> {
        let [left, right] = self.ttls_ms;
        side.pick(left, right)
    }

    fn only_expiring_side(&self) -> Option<Side> {
        match self.ttls_ms {
            [Some(_), None] => Some(Side::Left),
            [None, Some(_)] => Some(Side::Right),
            _ => None,
        }
    }

    fn is_expired(&self, side: Side, entry: &Entry, now: i64) -> bool {
        self.ttl_ms(side).is_some_and(|ttl| entry.written_at.saturating_add(ttl) <= now)
    }

    /// Removes the rows of a side that has been idle for its TTL. A waiting probe may still need them.
    fn expire(&self, side: Side, state: &mut JoinState, call: &mut Call<'_, '_>) {
        let now = call.key.current_processing_time();
        for _ in 0..ROWS_PER_CALL {
            let Some((_, first)) = state.side(side).first() else { return };
            if !self.is_expired(side, first, now) || !state.backlog.is_empty() {
                return state.postpone_expiry(self.ttl_ms(side), call);
            }
            state.side(side).pop_first();
        }
        call.key.register_processing_time_timer(state.expires_at);
    }

    /// Removes the expired ones among the entries from the hash `start` on, wrapping around.
    fn sweep(&self, side: Side, entries: &mut Entries, start: i64, now: i64) {
        let mut expired = Vec::new();
        let mut seen = 0;
        for range in [slots(start, i64::MAX), slots(i64::MIN, start - 1)] {
            let Ok(stopped) = entries.scan::<(), Infallible>(range, |slot, entry| {
                expired.extend(self.is_expired(side, entry, now).then_some(*slot));
                seen += 1;
                Ok(if seen < SWEEP_ENTRIES { Continue(()) } else { Break(()) })
            });
            if stopped.is_some() {
                break;
            }
        }
        for slot in expired {
            entries.remove(&slot);
        }
    }
}

#[derive(Clone, Copy)]
struct Found {
    slot: Slot,
    copies: u64,
    matches: u64,
}

fn remove_copy(entries: &mut Entries, slot: Slot) {
    match entries.get_mut(&slot) {
        Some(entry) if entry.copies > 1 => entry.copies -= 1,
        _ => drop(entries.remove(&slot)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_key_sheds_its_expired_rows() {
        let matcher = Matcher {
            kind: JoinKind::Inner,
            keys: Vec::new(),
            condition: None,
            width: 2,
            rejector: Default::default(),
        };
        let join = RegularJoin { matcher, ttls_ms: [Some(200); 2] };
        let mut state = JoinState::default();
        for time in 0..3000 {
            let side = if time == 0 { Side::Right } else { Side::Left };
            join.advance(
                Probe::new(side, Row::insert(vec![Value::Int(time)]), time),
                &mut state,
                &mut Vec::new(),
                &mut Vec::new(),
            )
            .unwrap();
        }
        assert!(state.right.is_empty() && (200..300).contains(&state.left.len()), "{}", state.left.len());
    }
}
