//! Removes the rows that are retracted within their own batch. The remaining changes keep the order in which they were last made.

use foldhash::HashMap;
use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, DataStream, ProcessFunction, UserError};
use perennial_sql_expr::{Row, RowKey, RowKind};

use super::{Bypass, Identity};

pub(crate) fn build(rows: &DataStream<Row>, identity: Identity, uid: &str) -> DataStream<Row> {
    rows.transform(OperatorSetup::new("Consolidate").stateless(), Consolidate::new(identity)).uid(uid)
}

#[derive(Clone)]
struct Consolidate {
    identity: Identity,
    changes: Vec<Change>,
    /// The changes whose new row a later one may retract.
    positions: HashMap<RowKey, usize>,
    /// A `-U` whose `+U` comes next.
    update_before: Option<Row>,
    bypass: Bypass,
}

#[derive(Clone, Default)]
struct Change {
    old: Option<Row>,
    new: Option<Row>,
}

impl Consolidate {
    fn new(identity: Identity) -> Self {
        let (changes, positions, bypass) = Default::default();
        Self { identity, changes, positions, update_before: None, bypass }
    }

    fn add(&mut self, row: Row) {
        let key = match (&self.identity, row.kind) {
            (Identity::UpsertKey(columns), _) => return self.add_upsert(RowKey::new(&row.values, columns), row),
            (Identity::Key(_), RowKind::UpdateBefore) => return self.update_before = Some(row),
            // Its `-U` was in the previous batch, and must be followed by a `+U`.
            (Identity::Key(_), RowKind::UpdateAfter) if self.update_before.is_none() => {
                return self.changes.push(Change { old: None, new: Some(row) });
            }
            (Identity::Key(columns), _) => RowKey::new(&row.values, columns),
            (Identity::Values, _) => RowKey::from_values(&row.values),
        };
        let mut change = match row.kind.is_retraction() {
            true => Change { old: Some(row), new: None },
            false => Change { old: self.update_before.take(), new: Some(row) },
        };
        let position = match change.new {
            Some(_) => self.positions.insert(key, self.changes.len()),
            None => self.positions.remove(&key),
        };
        if let Some(earlier) = position.filter(|_| change.old.is_some()).and_then(|at| self.changes.get_mut(at)) {
            change.old = std::mem::take(earlier).old;
            match (&mut change.old, &mut change.new) {
                (Some(old), None) => old.kind = RowKind::Delete,
                (None, Some(new)) => new.kind = RowKind::Insert,
                _ => {}
            }
        }
        self.changes.push(change);
    }

    fn add_upsert(&mut self, key: RowKey, mut row: Row) {
        let earlier =
            self.positions.insert(key, self.changes.len()).and_then(|at| self.changes.get_mut(at)?.new.take());
        row.kind = earlier.map_or(row.kind, |earlier| earlier.kind);
        self.changes.push(Change { old: None, new: Some(row) });
    }

    fn flush(&mut self, out: &mut Vec<Row>) {
        let before = out.len();
        out.extend(self.changes.drain(..).flat_map(|change| change.old.into_iter().chain(change.new)));
        out.extend(self.update_before.take());
        self.positions.clear();
        self.bypass.end_batch(out.len() - before);
    }
}

impl ProcessFunction<Row, Row> for Consolidate {
    fn process_element(&mut self, row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        if self.bypass.skips_row() {
            out.collect(row)
        } else {
            self.add(row)
        }
        Ok(())
    }
}

impl Operator<Row> for Consolidate {
    fn on_batch_end(&mut self, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.flush(out.records());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::Value;

    use super::*;

    /// `+Ia1` inserts the value 1 under the key `a`, and `|` ends a batch.
    fn play(identity: &Identity, events: &str) -> String {
        let kinds = [RowKind::Insert, RowKind::UpdateBefore, RowKind::UpdateAfter, RowKind::Delete];
        let (mut operator, mut out) = (Consolidate::new(identity.clone()), Vec::new());
        for batch in events.split('|') {
            for (symbol, values) in batch.split_whitespace().map(|event| event.split_at(2)) {
                let kind = kinds.into_iter().find(|kind| kind.symbol() == symbol).unwrap();
                operator.add(Row::new(kind, values.chars().map(|it| Value::String(it.to_string().into())).collect()));
            }
            operator.flush(&mut out);
        }
        let show =
            |row: &Row| row.kind.symbol().to_owned() + &String::from_iter(row.values.iter().flat_map(Value::as_str));
        Vec::from_iter(out.iter().map(show)).join(" ")
    }

    #[test]
    fn a_key_gets_one_change_for_each_batch() {
        for (events, expected) in [
            ("+Ia1 -Ua1 +Ua2 -Ua2 +Ua3", "+Ia3"),
            ("-Ua1 +Ua2 +Ib1 -Ua2 +Ua3", "+Ib1 -Ua1 +Ua3"),
            ("-Ua1 +Ua2 -Da2", "-Da1"),
            ("+Ia1 -Ua1 +Ua2 -Da2", ""),
            ("-Da1 +Ia2 -Da2 +Ia3", "-Da1 +Ia3"),
            // It refreshes the TTL of later state.
            ("-Ua1 +Ua2 -Ua2 +Ua1", "-Ua1 +Ua1"),
            ("+Ia1 | -Ua1 +Ua2", "+Ia1 -Ua1 +Ua2"),
            ("+Ia1 -Ua1 | +Ua2 -Da2", "+Ia1 -Ua1 +Ua2 -Da2"),
        ] {
            assert_eq!(play(&Identity::Key(vec![0]), events), expected, "{events}");
        }
    }

    #[test]
    fn without_a_key_only_a_row_and_its_later_retraction_cancel() {
        for (events, expected) in [
            ("-Ua1 +Ua2 -Ua2 +Ua3", "-Ua1 +Ua3"),
            ("+Ia1 +Ia1 -Da1", "+Ia1"),
            // A changelog may begin with the update of a row that the job has never seen.
            ("-Ua1 +Ua1", "-Ua1 +Ua1"),
        ] {
            assert_eq!(play(&Identity::Values, events), expected, "{events}");
        }
    }

    #[test]
    fn batches_of_distinct_keys_suspend_it_for_a_while() {
        let mut bypass = Bypass::default();
        let mut is_skipped = |emitted| {
            let skipped = (0..100).filter(|_| bypass.skips_row()).count();
            bypass.end_batch(emitted);
            skipped > 0
        };
        assert_eq!([10, 90].map(&mut is_skipped), [false; 2]);
        assert_eq!((0..).take_while(|_| is_skipped(0)).count(), 16);
    }
}
