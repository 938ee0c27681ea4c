//! A source with an enumerator that acknowledges records after checkpoints.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial::CheckpointId;
use perennial::prelude::*;

use super::{COUNT, Results, assert_complete, fail_and_rescale};

const SLOW: SourceStatus = SourceStatus::Wait(Duration::from_millis(20));

#[derive(Clone, Record)]
struct Chunk {
    next: u64,
    end: u64,
}

struct Enumerator {
    next: u64,
    size: u64,
    pace: SourceStatus,
}

impl Source<Chunk> for Enumerator {
    type Split = u64;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<u64>>) -> Result<(), UserError> {
        self.next = restored.and_then(|mut positions| positions.pop()).unwrap_or(0);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<Chunk>) -> Result<SourceStatus, UserError> {
        if self.next == COUNT {
            return Ok(SourceStatus::Finished);
        }
        out.collect(Chunk { next: self.next, end: self.next + self.size });
        self.next += self.size;
        Ok(self.pace)
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<u64>, UserError> {
        Ok(vec![self.next])
    }
}

/// Reads one number per poll, so that checkpoints find partly read chunks.
struct Reader {
    chunks: VecDeque<Chunk>,
    pace: SourceStatus,
    emitted: Vec<u64>,
    pending: BTreeMap<CheckpointId, Vec<u64>>,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
}

impl Source<u64> for Reader {
    type Split = Chunk;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<Chunk>>) -> Result<(), UserError> {
        self.chunks = restored.unwrap_or_default().into();
        Ok(())
    }

    fn add_split(&mut self, chunk: Chunk) -> Result<(), UserError> {
        self.chunks.push_back(chunk);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        let Some(chunk) = self.chunks.front_mut() else { return Ok(SourceStatus::Finished) };
        assert!(!self.acknowledged.lock().unwrap().contains(&chunk.next), "an acknowledged number is read again");
        out.collect(chunk.next);
        self.emitted.push(chunk.next);
        chunk.next += 1;
        if chunk.next == chunk.end {
            self.chunks.pop_front();
        }
        Ok(self.pace)
    }

    fn snapshot(&mut self, checkpoint: CheckpointId) -> Result<Vec<Chunk>, UserError> {
        self.pending.insert(checkpoint, std::mem::take(&mut self.emitted));
        Ok(self.chunks.iter().cloned().collect())
    }

    fn notify_checkpoint_complete(&mut self, checkpoint: CheckpointId) -> Result<(), UserError> {
        while let Some(first) = self.pending.first_entry().filter(|first| *first.key() <= checkpoint) {
            self.acknowledged.lock().unwrap().extend(first.remove());
        }
        Ok(())
    }
}

#[test]
fn enumerated_splits_are_read_once_despite_failures_and_rescaling() {
    read_table(SLOW, 10);
}

#[test]
fn splits_outlive_their_enumerator() {
    read_table(SourceStatus::More, COUNT / 10);
}

fn read_table(discovery: SourceStatus, size: u64) {
    let results = Results::new();
    let acknowledged = Arc::<Mutex<BTreeSet<u64>>>::default();
    let build = |env: &StreamExecutionEnvironment, ends| {
        let pace = if ends { SourceStatus::More } else { SLOW };
        let discovery = if ends { pace } else { discovery };
        let acknowledged = Arc::clone(&acknowledged);
        let chunks = env.add_enumerator(
            "Table",
            move |_| Ok::<_, UserError>(Enumerator { next: 0, size, pace: discovery }),
            |_| 1,
        );
        results.collect(&chunks.read_with(move |_| {
            let acknowledged = Arc::clone(&acknowledged);
            Ok::<_, UserError>(Reader {
                chunks: VecDeque::new(),
                pace,
                emitted: Vec::new(),
                pending: BTreeMap::new(),
                acknowledged,
            })
        }));
    };
    fail_and_rescale(build, "Collect", || acknowledged.lock().unwrap().len());
    assert_complete(results.all());
}

#[test]
fn a_reader_without_add_split_fails_with_the_reason() {
    let env = crate::local_env(1);
    let numbers = |_: &TaskContext| Ok::<_, UserError>(crate::on_disk::Numbers { next: 0, until: 1, ends: true });
    env.add_enumerator("Numbers", numbers, |_| 1).read_with(numbers).discard();
    let error = format!("{:?}", env.execute("forgetful").unwrap_err());
    assert!(error.contains("has to implement `Source::add_split`"), "{error}");
}
