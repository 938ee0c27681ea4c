//! The job: it counts numbers by key in windows. This program is its artifact.

use std::time::Duration;

use perennial::prelude::*;
use perennial_connectors::prelude::*;

/// What the registry calls it.
pub(crate) const NAME: &str = "windows";

/// Topics that it reads and writes.
pub(super) const INPUT: &str = "numbers";
pub(super) const OUTPUT: &str = "windows";

/// Numbers in each ms of event time, and keys. Each window has as many numbers of each key.
const NUMBERS_PER_MS: u64 = 10;
pub(super) const KEYS: u64 = 1000;
pub(super) const WINDOW_MS: u64 = 1000;
pub(super) const WINDOW_RECORDS: u64 = NUMBERS_PER_MS * WINDOW_MS;

/// Numbers between two looks at the clock, to keep the rate.
const PAUSE_EVERY: u64 = 100;

/// A window: key, start, numbers in it.
pub(super) type Window = (u64, i64, u64);

pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let brokers = args.require("brokers")?;
    env.enable_checkpointing(Duration::from_millis(args.parse_or("interval-ms", 1000)?))
        .set_option("restart-strategy.type", "fixed-delay")
        .set_option("restart-strategy.fixed-delay.attempts", "1000000")
        .set_option("restart-strategy.fixed-delay.delay", "50ms");
    let rate: u64 = args.parse_or("rate", 50_000)?;
    let pause = Duration::from_secs(PAUSE_EVERY * u64::from(env.parallelism())).div_f64(rate as f64);
    let numbers = KafkaSource::for_records(brokers, [INPUT], |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
        out.push(u64::from_le_bytes(record.value.unwrap_or_default().try_into()?));
        Ok(())
    });
    let mut count = 0;
    let strategy = WatermarkStrategy::for_monotonous_timestamps()
        .with_timestamp_assigner(|number: &u64| (number / NUMBERS_PER_MS) as i64);
    let windows = env
        .read_kafka(numbers.bounded())
        .uid("numbers")
        .map(move |number| {
            count += 1;
            if count % PAUSE_EVERY == 0 {
                std::thread::sleep(pause);
            }
            number
        })
        .assign_timestamps_and_watermarks(strategy)
        .key_by(|number| number % KEYS)
        .window(TumblingEventTimeWindows::of(Duration::from_millis(WINDOW_MS)))
        .process(|key: &u64, context: &WindowContext, numbers, out| {
            out.collect((*key, context.window.start, numbers.len() as u64));
            Ok::<_, UserError>(())
        })
        .uid("windows");
    let sink = KafkaSink::for_records(brokers, OUTPUT, |window: &Window, out: &mut ProducerRecord| {
        let (key, start, count) = window;
        for part in [*key, start.unsigned_abs(), *count] {
            out.value().extend_from_slice(&part.to_le_bytes());
        }
        Ok(())
    });
    windows.sink_to_kafka(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce)).uid("results");
    Ok(())
}
