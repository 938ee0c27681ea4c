//! Counts generated numbers by key and writes each count to files, once: `--keys N --out DIR [--roll] [--rate R] [--count N]
//! [--skip FILE]`.
//!
//! Each line is `key,count,index`: the how many-th record of its key the number of this index was. With checkpoints
//! (`-D execution.checkpointing.interval=1s`) the lines of the finished parts have, for each key, every count from 1 on exactly
//! once, whatever fails. Without `--count` it runs until it is cancelled. With `--apart`
//! the counts come from the indices, so that no subtask has anything to do with another: each is a failover region of its own. Keys
//! that stand in `FILE`, one a line, are not counted; it has to come with the job.

use perennial::prelude::*;

use crate::files;
use crate::keyed_count::{keys, limited};

/// Builds the job.
pub fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let keys = keys(args)?;
    // Every index is made once, in order per subtask.
    let mut numbers = limited(env.generate(|index| index), args)?.uid("numbers");
    if let Some(name) = args.get("skip") {
        let text = std::fs::read_to_string(env.cached_file(name)?).map_err(JobError::other)?;
        let skipped: Vec<u64> = text.lines().map(str::parse).collect::<Result<_, _>>().map_err(JobError::other)?;
        numbers = numbers.filter(move |index| !skipped.contains(&(index % keys)));
    }
    if args.has("apart") {
        let counted = numbers.map(move |index| (index % keys, index / keys + 1, index)).uid("counts");
        return files::write(&counted, args);
    }
    let counted = numbers
        .key_by(move |index| index % keys)
        .process(|key: &u64, index: u64, count: &mut u64, out: &mut Collector<'_, (u64, u64, u64)>| {
            *count += 1;
            out.collect((*key, *count, index));
            Ok::<_, UserError>(())
        })
        .uid("counts");
    files::write(&counted, args)
}
