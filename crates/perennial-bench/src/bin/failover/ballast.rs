//! A job with a state of a given size, of which a given part keeps changing. This program is its artifact.

use std::fs::File;
use std::io::Write;

use perennial::prelude::*;

/// What the registry calls it.
pub(crate) const NAME: &str = "ballast";

/// Bytes of state for each key.
pub(crate) const VALUE_BYTES: u64 = 1000;

/// The file of `--progress` grows by one byte for so many records. The cluster's counters come only once a second.
pub(crate) const RECORDS_A_BYTE: u64 = 1 << 15;

/// `--keys N --changing N --progress FILE [--rate R] [--directory DIR] [--incremental]`: one record for each key, then records for the keys that
/// change, without end.
pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let (keys, changing): (u64, u64) = (args.parse_or("keys", 1)?, args.parse_or("changing", 1)?);
    let progress = args.require("progress")?.to_owned();
    env.set_option("execution.checkpointing.incremental", &args.has("incremental").to_string());
    // The benchmark requests each checkpoint itself.
    env.set_option("execution.checkpointing.interval", "0");
    if let Some(directory) = args.get("directory") {
        env.set_option("execution.checkpointing.dir", directory);
    }
    let mut numbers = env.generate(|index| index);
    if let Some(rate) = args.parse("rate")? {
        numbers = numbers.rate(rate);
    }
    numbers
        .key_by(move |index| if *index < keys { *index } else { index % changing.max(1) })
        .process(move |_: &u64, index: u64, value: &mut String, _: &mut Collector<'_, u64>| {
            if value.is_empty() {
                *value = "x".repeat(VALUE_BYTES as usize);
            }
            value.pop();
            value.push(char::from(b'0' + (index % 10) as u8));
            if index.is_multiple_of(RECORDS_A_BYTE) {
                File::options().append(true).create(true).open(&progress)?.write_all(b".")?;
            }
            Ok::<_, UserError>(())
        })
        .discard();
    Ok(())
}
