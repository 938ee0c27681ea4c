//! Operators that keep one row for each key: deduplication, and the normalization of upserts.

use perennial::{DataStream, KeyState, Record, TimeDomain, Timer, UserError};
use perennial_sql_expr::{Row, RowKind, Value};
use perennial_sql_planner::physical::{Deduplicate, Time};
use perennial_sql_planner::updates::{Expiry, expiry, is_added_by_planner, retracts_unknown_rows};

use super::keyed::{Call, Keyed, RowFunction, Side};
use super::rows::StoredRow;
use super::{Context, event_time, key_by};

pub(crate) fn build(rows: &DataStream<Row>, spec: &Deduplicate, context: &Context<'_>) -> DataStream<Row> {
    let order = format!("of {} by {}", context.describe_rows(0), context.describe_time(0, spec.time));
    let (operator, ttl, signature) = match spec.time {
        time if spec.keep_last => {
            (Keyed::new(KeepLast::new(time, context)), context.ttl(), format!("last row {order}"))
        }
        Time::Processing => (Keyed::new(KeepFirstArrival), context.ttl(), "first row to arrive".to_owned()),
        Time::Event(column) => {
            (Keyed::new(KeepEarliest { column, ttl_ms: context.ttl_ms() }), None, format!("first row {order}"))
        }
    };
    let operator = operator.requiring_time(Side::Left, context.required_time(0, spec.time)).rejecting(context);
    context.identify(
        &context
            .rejecting(key_by(rows, &spec.keys, ttl).transform(context.keyed_setup(&spec.keys, &signature), operator)),
    )
}

/// Turns upserts by `keys` into retractions.
pub(crate) fn normalize(rows: &DataStream<Row>, keys: &[usize], context: &Context<'_>) -> DataStream<Row> {
    let setup = context.keyed_setup(keys, &format!("last upsert of {}", context.describe_rows(0)));
    let expiry = expiry(context.steps, context.step);
    let ttl = context.ttl().filter(|_| expiry != Expiry::Never);
    // A rejected row is unknown too, but has never reached the sink.
    let retracts_unknown = retracts_unknown_rows(context.steps, context.step, context.rejects.is_enabled())
        && !context.rejects.is_enabled();
    let forwards_deletions = (ttl.is_some() && expiry == Expiry::ForwardsDeletions) || retracts_unknown;
    let gets_old_rows = is_added_by_planner(context.steps, context.step);
    let function = KeepLast { forwards_deletions, gets_old_rows, ..KeepLast::new(Time::Processing, context) };
    context.identify(&key_by(rows, keys, ttl).transform(setup, Keyed::new(function)))
}

#[derive(Clone, Default, Record)]
enum Kept {
    #[default]
    Nothing,
    Row(StoredRow),
    /// The key's first row is final, so it is not needed any more.
    Emitted,
}

struct KeepLast {
    time: Time,
    /// With a TTL, an unchanged row is emitted again to keep downstream state alive.
    skips_unchanged: bool,
    /// Emits the deletion of a key without a row too, because the row may have expired or be older than the job.
    forwards_deletions: bool,
    /// A `-U` is no deletion, but precedes the `+U` of its key. It matters only for a key without a row.
    gets_old_rows: bool,
    /// A temporal join needs a row that is older than the kept one too, as the version of its time.
    emits_older_versions: bool,
}

impl KeepLast {
    fn new(time: Time, context: &Context<'_>) -> Self {
        let (skips_unchanged, emits_older_versions) = (!context.refreshes_state(), context.is_versioned);
        Self { time, skips_unchanged, forwards_deletions: false, gets_old_rows: false, emits_older_versions }
    }
}

impl RowFunction<Kept> for KeepLast {
    fn on_row(&self, mut row: Row, state: &mut KeyState<'_, Kept>, call: Call<'_, '_>) -> Result<(), UserError> {
        let old = if let Kept::Row(old) = &**state { Some(old.row()?.values) } else { None };
        let forwards_update = self.gets_old_rows && self.forwards_deletions && old.is_none();
        if self.gets_old_rows && row.kind == RowKind::UpdateBefore {
            call.out.extend(forwards_update.then_some(row));
            return Ok(());
        }
        if row.kind.is_retraction() {
            let old = old.or(self.forwards_deletions.then_some(row.values));
            call.out.extend(old.map(|old| Row::new(RowKind::Delete, old)));
            state.clear();
            return Ok(());
        }
        if !forwards_update {
            row.kind = RowKind::Insert;
        }
        if let Some(old) = old {
            let is_ignored = match self.time {
                Time::Event(column) => event_time(&row.values, column) < event_time(&old, column),
                Time::Processing => self.skips_unchanged && old == row.values,
            };
            if is_ignored {
                if self.emits_older_versions && self.time != Time::Processing {
                    // Two updates that cancel out, because other steps may read the same changes.
                    call.out.extend(update(&old, &row.values).into_iter().chain(update(&row.values, &old)));
                }
                return Ok(());
            }
            call.out.push(Row::new(RowKind::UpdateBefore, old));
            row.kind = RowKind::UpdateAfter;
        }
        **state = Kept::Row(StoredRow::new(&row));
        call.out.push(row);
        Ok(())
    }
}

fn update(old: &[Value], new: &[Value]) -> [Row; 2] {
    [Row::new(RowKind::UpdateBefore, old.to_vec()), Row::new(RowKind::UpdateAfter, new.to_vec())]
}

struct KeepFirstArrival;

impl RowFunction<Kept> for KeepFirstArrival {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, Kept>, call: Call<'_, '_>) -> Result<(), UserError> {
        if matches!(**state, Kept::Nothing) {
            **state = Kept::Emitted;
            call.out.push(row);
        }
        Ok(())
    }
}

/// Emits the earliest row when the watermark reaches it. The TTL starts then, so that a waiting row cannot expire.
struct KeepEarliest {
    column: usize,
    ttl_ms: Option<i64>,
}

impl RowFunction<Kept> for KeepEarliest {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, Kept>, mut call: Call<'_, '_>) -> Result<(), UserError> {
        let time = event_time(&row.values, self.column);
        if time < call.key.current_watermark() {
            return call.reject_late(&row);
        }
        match &**state {
            Kept::Nothing => {}
            Kept::Emitted => return Ok(()),
            Kept::Row(waiting) => {
                let earliest = event_time(&waiting.row()?.values, self.column);
                if earliest <= time {
                    return Ok(());
                }
                call.key.delete_event_time_timer(earliest);
            }
        }
        call.key.register_event_time_timer(time);
        **state = Kept::Row(StoredRow::new(&row));
        Ok(())
    }

    fn on_timer(&self, timer: Timer, state: &mut KeyState<'_, Kept>, call: Call<'_, '_>) -> Result<(), UserError> {
        match (timer.domain, &**state) {
            (TimeDomain::EventTime, Kept::Row(row)) => {
                call.out.push(row.row()?);
                **state = Kept::Emitted;
                if let Some(ttl) = self.ttl_ms {
                    call.key.register_processing_time_timer(call.key.current_processing_time().saturating_add(ttl));
                }
            }
            (TimeDomain::ProcessingTime, Kept::Emitted) if self.ttl_ms.is_some() => state.clear(),
            _ => {}
        }
        Ok(())
    }

    fn uses_event_time(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fastrand::Rng;
    use perennial_sql_planner::physical::Operator;
    use perennial_sql_planner::table::Changes;
    use perennial_test_seeds::{seed_or, seeds};

    use super::*;
    use crate::operators::test_driver::*;

    fn setup(time: Time, keep_last: bool) -> Setup {
        Setup::new(Operator::Deduplicate(Deduplicate { keys: vec![NUMBER], time, keep_last }), Changes::InsertOnly)
    }

    #[test]
    fn the_first_or_last_row_of_each_key_remains() {
        for seed in seeds(16) {
            let mut rng = Rng::with_seed(seed);
            let keep_last = seed & 1 == 0;
            let by_event_time = seed & 2 == 0;
            let waits = by_event_time && !keep_last;
            let mut driver = setup(if by_event_time { Time::Event(TIME) } else { Time::Processing }, keep_last).start();
            let mut keys = BTreeMap::<Value, Table>::new();
            for watermark in 0..40 {
                driver.watermark(watermark);
                let chosen = keys.values().filter_map(|rows| if keep_last { rows.last() } else { rows.first() });
                let expected = chosen.filter(|row| !waits || time(row) <= watermark).cloned().collect();
                assert_eq!(driver.table(), sorted(expected), "seed {seed}, watermark {watermark}");
                if watermark == 6 {
                    driver.restart();
                }
                let at = watermark + rng.i64(-4..12);
                let row = random_row(&mut rng, at);
                let rows = keys.entry(row.values[NUMBER].clone()).or_default();
                rows.extend((!waits || at >= watermark).then(|| row.values.clone()));
                rows.sort_by_key(|row| by_event_time.then(|| time(row)));
                driver.send(0, row);
            }
        }
    }

    #[test]
    fn the_ttl_of_an_earliest_row_starts_when_it_is_emitted() {
        let mut driver = Setup { ttl_ms: Some(10), ..setup(Time::Event(TIME), false) }.start();
        for (time, clock, emitted) in [(1, 100, 1), (2, 109, 0), (3, 110, 0), (4, 110, 1)] {
            driver.send(0, row(0, 0, time));
            driver.set_clock(clock);
            driver.watermark(time);
            assert_eq!(driver.changes().len(), emitted, "at {time}");
        }
    }

    #[test]
    fn upserts_become_retractions() {
        let mut rng = Rng::with_seed(seed_or(1));
        let mut driver = Setup::new(Operator::Normalize(vec![KEY]), Changes::Upsert).start();
        let mut table = Table::new();
        for step in 0..200 {
            let kind = [RowKind::Insert, RowKind::UpdateAfter, RowKind::UpdateBefore, RowKind::Delete][rng.usize(..4)];
            let row = Row { kind, ..random_row(&mut rng, 0) };
            table.retain(|old| old[KEY] != row.values[KEY]);
            table.extend((!kind.is_retraction()).then(|| row.values.clone()));
            driver.send(0, row);
            if step % 70 == 69 {
                driver.restart();
            }
            assert_eq!(driver.table(), sorted(table.clone()));
        }
    }
}
