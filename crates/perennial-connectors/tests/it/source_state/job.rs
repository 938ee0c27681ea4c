//! A job with one source of each kind. It has no uids, so its savepoint also checks the generated ones.

#![expect(deprecated, reason = "savepoints of the deprecated API have to restore")]

use std::time::Duration;

use perennial::prelude::*;
use perennial_connectors::prelude::*;

/// Splits hold absolute paths, and this one is the same in every checkout.
const FILE: &str = "/proc/self/cwd/tests/it/source_state/numbers.txt";

/// Stores its position as decimal digits.
struct Reader(u64);

impl SourceReader<u64> for Reader {
    fn poll(&mut self, out: &mut Vec<u64>, _: usize) -> Result<SourceStatus, UserError> {
        out.push(self.0);
        self.0 += 1;
        Ok(if self.0 < 100 { SourceStatus::More } else { SourceStatus::Finished })
    }

    fn snapshot(&mut self) -> Result<Vec<Vec<u8>>, UserError> {
        Ok(vec![self.0.to_string().into_bytes()])
    }

    fn restore(&mut self, splits: Vec<Vec<u8>>) -> Result<(), UserError> {
        self.0 = String::from_utf8(splits.concat())?.parse()?;
        Ok(())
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
        env.from_single_source("Reader", |_| Ok::<_, UserError>(Reader(0))),
        parsed(FileSource::text(FILE)),
        parsed(FileSource::text(FILE).monitor_continuously(Duration::from_millis(10))),
    ]
}
