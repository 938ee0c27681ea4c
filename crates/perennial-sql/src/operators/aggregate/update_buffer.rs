//! Collects the updates of a `GROUP BY`, so that all changes of a group between two flushes become one.
//!
//! A group finds its entry by a [`Ticket`] in its state, which costs no second hash lookup. Tickets are not stored. A group that was
//! spilled and read again gets a further entry, whose old result is the new result of the earlier one, so the changelog stays valid.

use perennial::operator::prefetch_slice;
use perennial::{DecodeError, Record};
use perennial_sql_expr::{Row, RowKey, RowKind, Value};

/// New results wait until there are so many, which gives the prefetch of their entries time to complete.
const QUEUED_MAX: usize = 32;

/// The number of an entry. Entries are numbered from 1, and no number is reused.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ticket(u64);

#[derive(Clone)]
struct Entry {
    key: RowKey,
    had_result: bool,
    has_result: bool,
}

#[derive(Clone)]
pub(super) struct UpdateBuffer {
    /// The number of results of a group.
    width: usize,
    /// In the order of their first changes.
    entries: Vec<Entry>,
    /// The old and then the new results of each entry.
    results: Vec<Value>,
    /// New results, each with its position in `results`.
    queued: Vec<(usize, Value)>,
    first_ticket: u64,
    bytes: usize,
}

fn heap_bytes(values: &[Value]) -> usize {
    values.iter().map(Record::heap_bytes).sum()
}

impl UpdateBuffer {
    pub(super) fn new(width: usize) -> Self {
        Self { width, entries: Vec::new(), results: Vec::new(), queued: Vec::new(), first_ticket: 1, bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn index(&self, ticket: Ticket) -> Option<usize> {
        ticket.0.checked_sub(self.first_ticket).map(|index| index as usize)
    }

    /// Whether the entry has not been flushed.
    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.index(ticket).is_some()
    }

    /// Adds an entry, and takes the group's emitted results from `old`. A new group has none.
    pub(super) fn insert(&mut self, key: &RowKey, old: Option<&mut Vec<Value>>) -> Ticket {
        let (start, ticket) = (self.results.len(), Ticket(self.first_ticket + self.entries.len() as u64));
        self.entries.push(Entry { key: key.clone(), had_result: old.is_some(), has_result: true });
        if let Some(old) = old {
            self.bytes += heap_bytes(old);
            self.results.append(old);
        }
        self.results.resize(start + 2 * self.width, Value::Null);
        self.bytes += size_of::<Entry>() + key.heap_bytes() + 2 * self.width * size_of::<Value>();
        ticket
    }

    /// Takes the group's current results from `new`.
    pub(super) fn update(&mut self, ticket: Ticket, new: &mut Vec<Value>) {
        let Some(start) = self.index(ticket).map(|index| (2 * index + 1) * self.width) else { return new.clear() };
        prefetch_slice(self.results.get(start..start + self.width).unwrap_or_default());
        self.bytes += heap_bytes(new);
        self.queued.extend((start..).zip(new.drain(..)));
        if self.queued.len() >= QUEUED_MAX {
            self.write_queued();
        }
    }

    fn write_queued(&mut self) {
        for (position, value) in self.queued.drain(..) {
            if let Some(result) = self.results.get_mut(position) {
                self.bytes -= std::mem::replace(result, value).heap_bytes();
            }
        }
    }

    /// The group has lost its last row.
    pub(super) fn delete(&mut self, ticket: Ticket) {
        if let Some(entry) = self.index(ticket).and_then(|index| self.entries.get_mut(index)) {
            entry.has_result = false;
        }
    }

    /// Emits the net change of each entry, and frees the buffer's memory.
    pub(super) fn flush(&mut self, omits_old_rows: bool, out: &mut Vec<Row>) -> Result<(), DecodeError> {
        self.write_queued();
        let empty = Self { first_ticket: self.first_ticket + self.entries.len() as u64, ..Self::new(self.width) };
        let Self { width, entries, mut results, .. } = std::mem::replace(self, empty);
        let mut rest = results.as_mut_slice();
        for Entry { key, had_result, has_result } in entries {
            let [old, new] = [(); 2].map(|()| rest.split_off_mut(..width).unwrap_or_default());
            let mut emit = |kind, results: &mut [Value]| {
                let mut values = Vec::with_capacity(width + 1);
                key.append_values(&mut values)?;
                values.extend(results.iter_mut().map(std::mem::take));
                out.push(Row::new(kind, values));
                Ok::<_, DecodeError>(())
            };
            match (had_result, has_result) {
                (false, true) => emit(RowKind::Insert, new)?,
                (true, false) => emit(RowKind::Delete, old)?,
                (true, true) if old != new => {
                    if !omits_old_rows {
                        emit(RowKind::UpdateBefore, old)?;
                    }
                    emit(RowKind::UpdateAfter, new)?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::show;
    use super::*;

    #[test]
    fn a_group_that_has_lost_its_ticket_continues_from_its_earlier_entry() {
        let (mut buffer, mut out) = (UpdateBuffer::new(1), Vec::new());
        let (key, result) = (RowKey::from_values([&Value::Int(7)]), |number| vec![Value::Int(number)]);
        assert!(!buffer.contains(Ticket::default()));
        let first = buffer.insert(&key, None);
        [1, 2].into_iter().for_each(|number| buffer.update(first, &mut result(number)));
        let second = buffer.insert(&key, Some(&mut result(2)));
        buffer.update(second, &mut result(3));
        buffer.flush(false, &mut out).unwrap();
        assert_eq!(show(out), "+I[7, 2] -U[7, 2] +U[7, 3]");
        assert!(!buffer.contains(first) && !buffer.contains(second) && buffer.bytes() == 0);
    }
}
