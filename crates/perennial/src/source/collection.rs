//! Records that are given.

use std::sync::Arc;

use perennial_runtime::{RuntimeContext, Source, SourceOutput, SourceStatus, UserError};
use perennial_types::{CheckpointId, Record};

use crate::{DataStream, StreamExecutionEnvironment};

impl StreamExecutionEnvironment {
    /// The records of a collection, in order, from one subtask.
    pub fn from_collection<T: Record>(&self, records: impl IntoIterator<Item = T>) -> DataStream<T> {
        let records: Arc<[T]> = records.into_iter().collect();
        self.add_single_source("Collection Source", move |_| {
            Ok::<_, UserError>(Collection { records: records.clone(), next: 0 })
        })
        .declare_bounded()
    }
}

struct Collection<T> {
    records: Arc<[T]>,
    next: usize,
}

impl<T: Record> Source<T> for Collection<T> {
    /// The index of the next record.
    type Split = u64;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<u64>>) -> Result<(), UserError> {
        if let Some(splits) = restored {
            self.next = splits.first().map_or(self.records.len(), |next| usize::try_from(*next).unwrap_or(usize::MAX));
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError> {
        let max = out.room();
        let left = self.records.get(self.next..).unwrap_or_default();
        let share = left.get(..max).unwrap_or(left);
        out.records().extend_from_slice(share);
        self.next += share.len();
        Ok(if self.next < self.records.len() { SourceStatus::More } else { SourceStatus::Finished })
    }

    fn has_initial_input(&self) -> bool {
        self.next < self.records.len()
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<u64>, UserError> {
        Ok(vec![self.next as u64])
    }

    fn has_opaque_splits() -> bool {
        true
    }
}
