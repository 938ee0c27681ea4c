//! A job with one source of each kind. It has no uids, so its savepoint also checks the generated ones.

use std::time::Duration;

use perennial::prelude::*;
use perennial::{CheckpointId, RawSplit};
use perennial_connectors::prelude::*;

/// Splits hold absolute paths, and this one is the same in every checkout.
const FILE: &str = "/proc/self/cwd/tests/it/source_state/numbers.txt";

/// Stores its position as decimal digits.
struct Reader(u64);

impl Source<u64> for Reader {
    type Split = RawSplit;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<RawSplit>>) -> Result<(), UserError> {
        if let Some(splits) = restored {
            self.0 = String::from_utf8(splits.into_iter().flat_map(RawSplit::into_bytes).collect())?.parse()?;
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        out.collect(self.0);
        self.0 += 1;
        Ok(if self.0 < 100 { SourceStatus::More } else { SourceStatus::Finished })
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<RawSplit>, UserError> {
        Ok(vec![RawSplit::new(self.0.to_string().into_bytes())])
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

/// Streams of the numbers below 100, next to a socket source that gets nothing.
pub(crate) fn sources(env: &StreamExecutionEnvironment, socket: &str) -> [DataStream<u64>; 6] {
    let parsed = |source: FileSource<String>| env.read_files(source).filter_map(|line| line.parse().ok());
    env.socket_text_stream(socket).discard();
    [
        env.from_collection(0..100),
        env.from_sequence(0..100),
        DataStream::clone(&env.generate(|number| number).count(100)),
        env.add_single_source("Reader", |_| Ok::<_, UserError>(Reader(0))),
        parsed(FileSource::text(FILE)),
        parsed(FileSource::text(FILE).monitor_continuously(Duration::from_millis(10))),
    ]
}
