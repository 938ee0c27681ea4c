//! The temporal join holds a left row until the watermark reaches it, then joins it with the right side's version at that time.
//!
//! As in Flink, a late left row is not dropped. It finds no version if its own has been superseded and removed.

use std::convert::Infallible;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::ControlFlow::Break;

use perennial::{KeyState, SuppressRestarts, TimeDomain, Timer, UserError};
use perennial_sql_expr::{Row, RowKind, Value};

use super::{Entries, Entry, JoinState, Matcher, Outcome, deletions};
use crate::operators::event_time;
use crate::operators::keyed::{Call, ROWS_PER_CALL, RowFunction, Side};
use crate::operators::sorted::results::with_matches;
use crate::operators::window::TimeError;
use crate::rejects::Stage;

pub(super) struct TemporalJoin {
    pub(super) matcher: Matcher,
    /// The time columns.
    pub(super) left: usize,
    pub(super) right: usize,
    /// The number of columns of the versioned table.
    pub(super) right_width: usize,
    /// A version whose time is null is a bad row.
    pub(super) requires_version_time: bool,
    pub(super) ttl_ms: Option<i64>,
    /// The left side is a changelog, so the output is the input of [`results`](crate::operators::sorted::results).
    pub(super) stores_results: bool,
    /// The user accepts that a deletion without a time hides the latest version from all rows that still wait.
    pub(super) accepts_inexact_output: bool,
}

impl RowFunction<JoinState> for TemporalJoin {
    fn on_row(
        &self,
        mut row: Row,
        state: &mut KeyState<'_, JoinState>,
        mut call: Call<'_, '_>,
    ) -> Result<(), UserError> {
        let is_version = call.side == Side::Right && !row.kind.is_retraction();
        if is_version && self.requires_version_time && row.get(self.right).is_null() {
            call.reject(Stage::EventTime, &row, TimeError::Null)?;
            // A bad version ends the previous one.
            row.kind = RowKind::Delete;
        }
        if !self.matcher.can_match(call.side, &row) {
            if call.side == Side::Left {
                self.emit(row, None, call.out);
            }
            return Ok(());
        }
        match call.side {
            Side::Left => state.insert(Side::Left, event_time(&row.values, self.left), Entry::new(&row, 0)),
            // The old version stays valid until the time of the new one.
            Side::Right if row.kind == RowKind::UpdateBefore => return Ok(()),
            Side::Right => {
                let watermark = deletions::take_watermark(&mut row, self.right_width);
                let Some(time) = self.time_of_change(&row, &state.right)? else { return Ok(()) };
                self.withdraw_postponement(time, state)?;
                let has_old_time = state.right.last().is_some_and(|((latest, _), _)| *latest == time);
                let is_postponed = has_old_time && row.get(self.right).as_millis().is_some() && watermark > time;
                state.insert(Side::Right, if is_postponed { watermark } else { time }, Entry::new(&row, 0));
            }
        }
        state.postpone_expiry(self.ttl_ms, &mut call);
        schedule(state, &mut call);
        Ok(())
    }

    fn on_timer(
        &self,
        timer: Timer,
        state: &mut KeyState<'_, JoinState>,
        mut call: Call<'_, '_>,
    ) -> Result<(), UserError> {
        if timer.domain == TimeDomain::ProcessingTime {
            if !state.left.is_empty() {
                state.postpone_expiry(self.ttl_ms, &mut call);
            } else if self.ttl_ms.is_some() && timer.timestamp == state.expires_at {
                state.clear();
            }
            return Ok(());
        }
        let watermark = call.key.current_watermark();
        for _ in 0..ROWS_PER_CALL {
            if let Some(((time, _), entry)) = state.left.pop_first_if(|(time, _)| *time <= watermark) {
                call.key.note_fired(time);
                self.join(entry.row.row()?, time, &state.right, &mut call)?;
            } else if let Some(time) = superseded_at(&state.right).filter(|time| *time <= watermark) {
                call.key.note_fired(time);
                state.right.pop_first();
            } else {
                break;
            }
        }
        // No version at all means the same as a deletion.
        if let Some((_, oldest)) = state.right.first().filter(|((time, _), _)| *time <= watermark)
            && oldest.row.row()?.kind.is_retraction()
        {
            state.right.pop_first();
        }
        schedule(state, &mut call);
        if state.left.is_empty() && state.right.is_empty() {
            call.key.delete_processing_time_timer(state.expires_at);
            state.clear();
        }
        Ok(())
    }

    fn uses_event_time(&self) -> bool {
        true
    }
}

impl TemporalJoin {
    /// When a change of the versioned table takes effect; none if it deletes nothing. A deletion may have only the key. Any time for it
    /// would be a guess, which decides the match of the rows after the latest version.
    fn time_of_change(&self, row: &Row, versions: &Entries) -> Result<Option<i64>, UserError> {
        match (row.get(self.right).as_millis(), versions.last()) {
            (None, Some(((latest, _), entry))) if !entry.row.row()?.kind.is_retraction() => {
                if self.accepts_inexact_output {
                    return Ok(Some(*latest));
                }
                // A rejects table cannot take the deletion, because later rows would still join the deleted version.
                Err(SuppressRestarts::new(TimeError::UntimedDeletion).into())
            }
            (time, _) => Ok(time),
        }
    }

    /// A deletion that was [postponed](deletions) would hide the version that follows it with this earlier time, so it goes back to its own.
    fn withdraw_postponement(&self, time: i64, state: &mut JoinState) -> Result<(), UserError> {
        let Some((&slot, entry)) = state.right.last().filter(|((latest, _), _)| *latest > time) else { return Ok(()) };
        let row = entry.row.row()?;
        if let Some(own) = row.get(self.right).as_millis().filter(|own| *own < slot.0) {
            state.right.remove(&slot);
            state.insert(Side::Right, own, Entry::new(&row, 0));
        }
        Ok(())
    }

    fn join(&self, row: Row, time: i64, versions: &Entries, call: &mut Call<'_, '_>) -> Result<(), UserError> {
        let entry = versions.floor(&(time, u64::MAX)).and_then(|slot| versions.get(&slot));
        let mut version = entry.map(|entry| entry.row.row()).transpose()?.filter(|it| !it.kind.is_retraction());
        // A retraction gets the stored results of its row.
        if let Some(found) = version.as_ref().filter(|_| !row.kind.is_retraction()) {
            match self.matcher.test(Side::Left, &row, &found.values, 1, call.rejected)? {
                Outcome::Match => {}
                Outcome::Mismatch => version = None,
                Outcome::Rejected => return Ok(()),
            }
        }
        self.emit(row, version.map(|version| version.values), call.out);
        Ok(())
    }

    fn emit(&self, left: Row, right: Option<Vec<Value>>, out: &mut Vec<Row>) {
        match right {
            _ if self.stores_results => out.push(with_matches(left, right)),
            Some(right) => out.push(self.matcher.pair(Side::Left, &left, right)),
            None => self.matcher.emit_alone(Side::Left, left, 0, out),
        }
    }
}

/// The time from which the oldest version is no longer valid.
fn superseded_at(versions: &Entries) -> Option<i64> {
    let oldest = *versions.first()?.0;
    let Ok(next) = versions.scan::<_, Infallible>((Excluded(oldest), Unbounded), |(time, _), _| Ok(Break(*time)));
    next
}

/// Only the next event gets a timer, because a key's timers are not paged.
fn schedule(state: &JoinState, call: &mut Call<'_, '_>) {
    let waiting = state.left.first().map(|((time, _), _)| *time);
    if let Some(time) = waiting.into_iter().chain(superseded_at(&state.right)).min() {
        call.key.register_event_time_timer(time);
    }
}
