//! Where jobs write lines of numbers: `--out DIR`, with `--roll` in buckets by key, and in parts that go on over checkpoints.

use std::time::Duration;

use perennial::prelude::*;
use perennial_connectors::prelude::*;

/// Small, so that a short run has many parts.
const PART_BYTES: u64 = 256 << 10;

/// Writes lines that begin with a key.
pub fn write(lines: &DataStream<(u64, u64, u64)>, args: &Args) -> Result<(), JobError> {
    let out = args.require("out")?;
    let sink = if args.has("roll") {
        let policy = RollingPolicy::default().with_max_part_bytes(PART_BYTES);
        let sink = FileSink::csv(out).with_rolling_policy(policy.with_rollover_interval(Duration::from_secs(1)));
        lines.sink_to_files(
            sink.with_bucket_assigner(BucketAssigner::by(|line: &(u64, u64, u64)| format!("bucket={}", line.0 % 3))),
        )
    } else {
        lines.write_as_csv(out)
    };
    sink.uid("files");
    Ok(())
}
