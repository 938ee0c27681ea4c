//! What the job reads: the numbers from 0, as many as there are so far.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use perennial::CheckpointId;
use perennial::prelude::*;

/// Every so many-th number is in the same split.
const SPLITS: u64 = 4;

/// Numbers that are there, for every job that reads them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Input(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    count: AtomicU64,
    fails: AtomicBool,
}

impl Input {
    pub(crate) fn count(&self) -> u64 {
        self.0.count.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, count: u64) {
        self.0.count.fetch_add(count, Ordering::Relaxed);
    }

    /// Lets the task fail that reads next.
    pub(crate) fn fail_once(&self) {
        self.0.fails.store(true, Ordering::Relaxed);
    }

    pub(crate) fn read(&self, env: &StreamExecutionEnvironment) -> DataStream<u64> {
        let input = self.clone();
        let open = move |context: &TaskContext| {
            let mine = (0..SPLITS)
                .filter(|split| split % u64::from(context.parallelism) == u64::from(context.attempt.subtask));
            Ok::<_, UserError>(Reader { input: input.clone(), next: mine.collect() })
        };
        env.add_source("numbers", open).uid("numbers")
    }
}

struct Reader {
    input: Input,
    /// The next number of each split.
    next: Vec<u64>,
}

impl Source<u64> for Reader {
    type Split = u64;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<u64>>) -> Result<(), UserError> {
        if let Some(next) = restored {
            self.next = next;
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        if self.input.0.fails.swap(false, Ordering::Relaxed) {
            return Err("provoked".into());
        }
        let count = self.input.count();
        let before = out.records().len();
        for next in &mut self.next {
            while *next < count {
                out.collect(*next);
                *next += SPLITS;
            }
        }
        Ok(if out.records().len() > before { SourceStatus::More } else { SourceStatus::Wait(Duration::ZERO) })
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<u64>, UserError> {
        Ok(self.next.clone())
    }
}
