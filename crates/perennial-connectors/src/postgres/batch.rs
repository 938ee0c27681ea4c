//! Records on their way to the server.

use std::mem;

use super::row::FieldMapping;

/// Records as a JSON array that grows.
#[derive(Debug, Default)]
pub(super) struct Batch {
    json: String,
    pub(super) records: usize,
    pub(super) mapping: FieldMapping,
    /// Whether a deletion could cascade to rows that another subtask is about to change.
    pub(super) refuses_deletions: bool,
}

impl Batch {
    pub(super) fn new(mapping: FieldMapping, refuses_deletions: bool) -> Self {
        Self { mapping, refuses_deletions, ..Self::default() }
    }

    /// Adds the JSON of a record.
    pub(super) fn push(&mut self, record: &str) {
        self.json.push(if self.records == 0 { '[' } else { ',' });
        self.json.push_str(record);
        self.records += 1;
    }

    pub(super) fn bytes(&self) -> usize {
        self.json.len()
    }

    /// The array, and an empty batch in its place. None without records.
    pub(super) fn take(&mut self) -> Option<String> {
        if mem::take(&mut self.records) == 0 {
            return None;
        }
        self.json.push(']');
        Some(mem::take(&mut self.json))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_an_array() {
        let mut batch = Batch::default();
        assert_eq!(batch.take(), None);
        batch.push("1");
        batch.push("\"é\"");
        assert_eq!((batch.records, batch.take().unwrap()), (2, "[1,\"é\"]".to_owned()));
        assert_eq!((batch.records, batch.bytes(), batch.take()), (0, 0, None));
    }
}
