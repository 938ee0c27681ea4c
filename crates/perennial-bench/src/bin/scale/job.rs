//! The job: a source, two shuffles into operators that keep the last row of each key, and a sink.

use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial_base::unix_ms;

pub(crate) const NAME: &str = "wide";

/// The uid of the stateful operator of each vertex.
pub(crate) const UIDS: [&str; 3] = ["rows", "first", "second"];

/// Enough keys to use nearly every channel. The state of a slot is at most 2 MB.
const KEYS_PER_SUBTASK: u64 = 1000;

/// Key, event time and payload.
type Row = (u64, i64, String);

/// What flows through the job.
#[derive(Clone, Copy)]
pub(crate) enum Load {
    /// Rows advance event time, and are dropped before the first shuffle.
    NoRecords,
    /// Four small rows a second from each subtask.
    Light,
    /// Rows of 1 KB at full speed, into a sink that blocks this long after its first row.
    BlocksAfter(Duration),
}

/// The parameters of the job.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) parallelism: u32,
    pub(crate) load: Load,
    /// None: the job has no event time.
    pub(crate) watermark_interval: Option<Duration>,
}

impl Shape {
    /// The arguments that [`build`] reads, separated by spaces.
    pub(crate) fn arguments(self) -> String {
        let rate = 4 * self.parallelism;
        let load = match self.load {
            Load::NoRecords => format!("--rate {rate} --drop true"),
            Load::Light => format!("--rate {rate}"),
            Load::BlocksAfter(time) => format!("--bytes 1000 --block-after {}", time.as_secs()),
        };
        let keys = KEYS_PER_SUBTASK * u64::from(self.parallelism);
        format!("{load} --keys {keys} --event-time {}", self.watermark_interval.is_some())
    }
}

pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let keys: u64 = args.parse_or("keys", KEYS_PER_SUBTASK)?;
    let bytes = args.parse_or("bytes", 80)?;
    let drops: bool = args.parse_or("drop", false)?;
    // Only the checkpoints that are measured are taken.
    env.enable_checkpointing(Duration::from_secs(1000 * 3600));
    let mut generated = env.generate(move |index| (index % keys, unix_ms() as i64, "x".repeat(bytes)));
    if let Some(rate) = args.parse("rate")? {
        generated = generated.rate(rate);
    }
    let [source, keyed @ ..] = UIDS;
    let mut rows = generated.uid(source);
    if args.parse_or("event-time", false)? {
        let in_order = WatermarkStrategy::for_bounded_out_of_orderness(Duration::ZERO);
        rows = rows.assign_timestamps_and_watermarks(in_order.with_timestamp_assigner(|row: &Row| row.1));
    }
    rows = rows.filter(move |_| !drops);
    for (offset, uid) in (0..).zip(keyed) {
        rows = rows.key_by(move |row| row.0 + offset).reduce(|_, last| last).uid(uid);
    }
    match args.parse("block-after")?.map(Duration::from_secs) {
        Some(after) => rows.sink_to(move |_| BlockingSink { after, first_row: None }),
        None => rows.discard(),
    };
    Ok(())
}

/// Has a thread of its own, so that the slot keeps filling its channels while the sink blocks.
struct BlockingSink {
    after: Duration,
    first_row: Option<Instant>,
}

impl Sink<Row> for BlockingSink {
    fn write(&mut self, batch: &mut Vec<Row>) -> Result<(), UserError> {
        if self.first_row.get_or_insert_with(Instant::now).elapsed() >= self.after {
            std::thread::sleep(Duration::from_secs(3600));
        }
        batch.clear();
        Ok(())
    }

    fn is_blocking(&self) -> bool {
        true
    }
}
