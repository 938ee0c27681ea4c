//! The interval join keeps a row until time has passed its last possible match.
//!
//! As in Flink, a late row is still joined with the rows that remain.

use std::ops::ControlFlow::Continue;
use std::ops::RangeInclusive;

use perennial::{KeyState, Timer, UserError};
use perennial_sql_expr::Row;
use perennial_sql_planner::physical::Time;

use super::{Entry, JoinState, Matcher, Outcome, clear_if_empty};
use crate::operators::keyed::{Call, ROWS_PER_CALL, RowFunction, Side};
use crate::operators::rows::slots;

pub(super) struct IntervalJoin {
    pub(super) matcher: Matcher,
    pub(super) left: Time,
    pub(super) right: Time,
    /// Of the left time minus the right time.
    pub(super) bounds: RangeInclusive<i64>,
}

impl IntervalJoin {
    /// The first and last time that a match of this row can have.
    fn match_times(&self, side: Side, time: i64) -> (i64, i64) {
        match side {
            Side::Left => (time.saturating_sub(*self.bounds.end()), time.saturating_sub(*self.bounds.start())),
            Side::Right => (time.saturating_add(*self.bounds.start()), time.saturating_add(*self.bounds.end())),
        }
    }

    /// One after the last match, because further rows can have exactly the watermark's time.
    fn expiry(&self, side: Side, time: i64) -> i64 {
        self.match_times(side, time).1.saturating_add(1)
    }

    fn now(&self, call: &Call<'_, '_>) -> i64 {
        if self.uses_event_time() { call.key.current_watermark() } else { call.key.current_processing_time() }
    }

    /// Only the earliest row of a side gets a timer, because a key's timers are not paged.
    fn schedule(&self, side: Side, time: i64, call: &mut Call<'_, '_>) {
        if self.uses_event_time() {
            call.key.register_event_time_timer(self.expiry(side, time));
        } else {
            call.key.register_processing_time_timer(self.expiry(side, time));
            if self.matcher.counts_matches(side) {
                // The end of the input does not wait for processing-time timers.
                call.key.register_event_time_timer(i64::MAX);
            }
        }
    }
}

impl RowFunction<JoinState> for IntervalJoin {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, JoinState>, mut call: Call<'_, '_>) -> Result<(), UserError> {
        let side = call.side;
        let now = self.now(&call);
        let time = match side.pick(self.left, self.right) {
            Time::Event(column) => row.get(column).as_millis(),
            Time::Processing => Some(now),
        };
        let Some(time) = time.filter(|_| self.matcher.can_match(side, &row) && !self.bounds.is_empty()) else {
            self.matcher.emit_alone(side, row, 0, call.out);
            return Ok(());
        };
        let (first, last) = self.match_times(side, time);
        let mut matches = 0;
        state.side(side.other()).scan_mut::<(), UserError>(slots(first, last), |_, entry| {
            let other = entry.row.values(row.values.len())?;
            let outcome = self.matcher.test(side, &row, &other, 1, call.rejected)?;
            if outcome == Outcome::Match {
                call.out.push(self.matcher.pair(side, &row, other));
            }
            if outcome != Outcome::Mismatch {
                matches = 1;
                entry.matches = u64::from(self.matcher.counts_matches(side.other()));
            }
            Ok(Continue(()))
        })?;
        if now < self.expiry(side, time) {
            if state.side(side).first().is_none_or(|((earliest, _), _)| time < *earliest) {
                self.schedule(side, time, &mut call);
            }
            state.insert(side, time, Entry::new(&row, matches));
        } else if self.matcher.counts_matches(side) {
            self.matcher.emit_alone(side, row, matches, call.out);
        } else if matches == 0 && time < now {
            call.reject_late(&row)?;
        }
        clear_if_empty(state);
        Ok(())
    }

    fn on_timer(
        &self,
        timer: Timer,
        state: &mut KeyState<'_, JoinState>,
        mut call: Call<'_, '_>,
    ) -> Result<(), UserError> {
        let now = self.now(&call).max(timer.timestamp);
        for side in [Side::Left, Side::Right] {
            let entries = state.side(side);
            for _ in 0..ROWS_PER_CALL {
                let Some(((time, _), entry)) = entries.pop_first_if(|(time, _)| self.expiry(side, *time) <= now) else {
                    break;
                };
                call.key.note_fired(self.expiry(side, time));
                if self.matcher.appears_alone(side, entry.matches) {
                    self.matcher.emit_alone(side, entry.row.row()?, 0, call.out);
                }
            }
            if let Some(((earliest, _), _)) = entries.first() {
                self.schedule(side, *earliest, &mut call);
            }
        }
        if !self.uses_event_time() && state.left.is_empty() && state.right.is_empty() {
            call.key.delete_event_time_timer(i64::MAX);
        }
        clear_if_empty(state);
        Ok(())
    }

    fn uses_event_time(&self) -> bool {
        self.left != Time::Processing
    }

    /// A stored row can be emitted until it expires, and must not be late then.
    fn watermark_delay(&self) -> i64 {
        if self.uses_event_time() { self.expiry(Side::Left, 0).max(self.expiry(Side::Right, 0)).max(0) } else { 0 }
    }
}
