//! Counts the visits of each page in every second, from one topic of Kafka into another.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use perennial::prelude::*;
use perennial::testing::Verifier;
use perennial_connectors::prelude::*;
use serde::{Deserialize, Serialize};

/// Somebody has looked at a page.
#[derive(Clone, Debug, Serialize, Deserialize, Record)]
pub struct Visit {
    pub page: String,
    pub time_ms: i64,
}

/// Visits of a page in one second.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Record)]
pub struct Count {
    pub page: String,
    pub second_ms: i64,
    pub visits: usize,
}

/// The job `counts`: `--brokers HOST:PORT`.
pub fn counts(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let brokers = args.get("brokers").unwrap_or("localhost:9092");
    // A checkpoint a second: that is how late results may be.
    env.enable_checkpointing(Duration::from_secs(1));
    let visits = env.read_kafka(KafkaSource::new(brokers, ["visits"], Json::new()).with_group_id("counts"));
    let sink = KafkaSink::new(brokers, "counts", Json::new())
        .with_key(|count: &Count| count.page.clone())
        .with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce);
    count(&visits.uid("visits")).sink_to_kafka(sink).uid("counts");
    Ok(())
}

/// What the job does between its source and its sink: `tests/counts.rs` tries it without Kafka.
pub fn count(visits: &DataStream<Visit>) -> DataStream<Count> {
    let strategy = WatermarkStrategy::for_bounded_out_of_orderness(Duration::from_millis(100))
        .with_timestamp_assigner(|visit: &Visit| visit.time_ms)
        .with_idleness(Duration::from_secs(1));
    visits
        .assign_timestamps_and_watermarks(strategy)
        .key_by_ref(|visit: &Visit| &visit.page)
        .window(TumblingEventTimeWindows::of(Duration::from_secs(1)))
        .process(|page: &String, context: &WindowContext, visits, out| {
            out.collect(Count { page: page.clone(), second_ms: context.window.start, visits: visits.len() });
            Ok::<_, UserError>(())
        })
        .uid("windows")
}

/// The job `chaos` counts made-up visits while `perennial chaos run --job .` kills processes under it.
pub fn chaos(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let verifier = Verifier::new(args)?;
    let visits = verifier.source(env, |number| Visit { page: format!("/page/{}", number % 10), time_ms: number as i64 });
    verifier.sink(&count(&visits));
    Ok(())
}

/// The job `visits` makes input to try the other one with: `--brokers HOST:PORT --rate N --count N`.
pub fn visits(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let brokers = args.get("brokers").unwrap_or("localhost:9092");
    let visits = env.generate(|number| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Visit { page: format!("/page/{}", number % 10), time_ms: now.as_millis() as i64 }
    });
    let visits = visits.rate(args.parse_or("rate", 100.0)?).count(args.parse_or("count", u64::MAX)?);
    visits.sink_to_kafka(KafkaSink::new(brokers, "visits", Json::new()));
    Ok(())
}
