//! Events as JSON from Kafka, results as JSON to Kafka, exactly once: processor time of the engine's process, beside Flink's.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial::prelude::*;
use perennial_bench::flink::Jobs;
use perennial_bench::processor::seconds_of;
use perennial_bench::stats::{geometric_mean, median};
use perennial_bench::steady::{Input, STARTUP_EVENTS, steady_seconds};
use perennial_connectors::prelude::*;
use perennial_formats::{Json, SerializationSchema};
use perennial_kafka::Cluster;
use perennial_kafka::settings::Settings;
use perennial_tests::{KafkaBroker, Report};
use serde::Serialize;

use crate::event::{CHECKED, EVENTS_PER_SECOND, Event, Generator};
use crate::options::{Options, this};
use crate::peer::Peer;
use crate::query::Query;

/// Events for each second of a processor, as a multiple of Flink's.
const TIMES_MIN: f64 = 5.0;

/// Longest wait for a new topic.
const BROKER_PATIENCE: Duration = Duration::from_secs(60);

/// The topic of the events that are measured.
pub(crate) const MEASURED_TOPIC: &str = "measured";

/// The topic that measures the startup of Flink's jobs.
const STARTUP_TOPIC: &str = "startup";

/// The topic of the events whose results are compared. They and their results lie in one partition, so that their order is known. `Kafka.java` has
/// the name too.
pub(crate) const CHECKED_TOPIC: &str = "checked";

/// A query from one topic to another.
#[derive(clap::Args)]
pub(crate) struct Job {
    query: String,
    brokers: String,
    input: String,
    output: String,
}

impl Job {
    /// Runs it in this process.
    pub(crate) fn run(&self) -> Result<()> {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(2).enable_checkpointing(Duration::from_secs(1));
        let events = env.read_kafka(KafkaSource::new(&self.brokers, [&self.input], Json::<Event>::new()).bounded());
        let topic = Topic { brokers: &self.brokers, name: &self.output, is_ordered: self.input == CHECKED_TOPIC };
        Query::named(&self.query)?.work.write(&events, &topic);
        env.execute(&self.query)?;
        Ok(())
    }
}

/// A topic with JSON.
pub(crate) struct Topic<'a> {
    brokers: &'a str,
    name: &'a str,
    /// Whether all records go to its first partition.
    is_ordered: bool,
}

impl Topic<'_> {
    /// Has a job write a stream to it, exactly once.
    pub(crate) fn write<T: Record + Serialize>(&self, records: &DataStream<T>) {
        let is_ordered = self.is_ordered;
        let sink = KafkaSink::for_records(self.brokers, self.name, move |record: &T, out: &mut ProducerRecord| {
            if is_ordered {
                out.set_partition(0);
            }
            Json::new().serialize(record, out.value())
        });
        records.sink_to_kafka(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce));
    }
}

pub(crate) fn run(options: &Options) -> Result<Report> {
    let (flink, dir) = (options.flink()?, tempfile::tempdir()?);
    let broker = KafkaBroker::start(&dir.path().join("kafka"))?;
    let brokers = broker.address();
    fill_topics(brokers, options.events)?;
    let (mut report, mut all_times) = (Report::default(), Vec::new());
    for query in options.queries()? {
        let (ours, flink) = measure(options, &query, flink.as_ref(), brokers, dir.path()).context(query.name)?;
        let what = format!("{query}; events for each second of a processor");
        let Some(flink) = flink else {
            report.information(what, format!("{ours:.2} M"));
            continue;
        };
        let times = ours / flink;
        let seen = format!("{times:.1} times ({ours:.2} M, Flink {flink:.2} M)");
        report.row(what, format!("≥ {TIMES_MIN} times Flink's"), seen, times >= TIMES_MIN);
        all_times.push(times);
    }
    if let Some(mean) = geometric_mean(&all_times) {
        report.information("geometric mean", format!("{mean:.1} times"));
    }
    Ok(report)
}

pub(crate) fn topic_of(input: Input) -> &'static str {
    if input == Input::Full { MEASURED_TOPIC } else { STARTUP_TOPIC }
}

/// Writes the events that are checked, and so many that are measured.
pub(crate) fn fill_topics(brokers: &str, events: u64) -> Result<()> {
    for (name, (count, per_second)) in [
        (CHECKED_TOPIC, CHECKED),
        (MEASURED_TOPIC, (events, EVENTS_PER_SECOND)),
        (STARTUP_TOPIC, (STARTUP_EVENTS, EVENTS_PER_SECOND)),
    ] {
        make_topic(brokers, name)?;
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1).enable_checkpointing(Duration::from_secs(1));
        Topic { brokers, name, is_ordered: name == CHECKED_TOPIC }
            .write(&Generator::new(per_second).stream(&env, count));
        env.execute(name)?;
    }
    Ok(())
}

/// The rates of the job and of Flink, if both give the results of the loop. Flink's checkpoints go to `dir`.
fn measure(
    options: &Options,
    query: &Query,
    flink: Option<&Jobs>,
    brokers: &str,
    dir: &Path,
) -> Result<(f64, Option<f64>)> {
    let (name, (count, per_second)) = (query.name, CHECKED);
    let ours = |input, output: &str| {
        make_topic(brokers, output)?;
        seconds_of(&mut this(&["kafka-job", name, brokers, input, output])?)
    };
    let theirs = |flink: &mut Peer, input, output: &str| -> Result<f64> {
        make_topic(brokers, output)?;
        Ok(flink.run(&format!("kafka {name} {brokers} {input} {output} {}", dir.display()))?.parse()?)
    };
    let expected = query.work.expected(&mut Generator::new(per_second).events(count));
    let check = |topic: &str| {
        let results = query.work.parse(&committed(brokers, topic)?)?;
        ensure!(results == expected, "{results} are the results in `{topic}`, not {expected}");
        Ok(())
    };
    let output = format!("perennial-{name}");
    ours(CHECKED_TOPIC, &output).and_then(|_| check(&output))?;
    let mut flink = flink.map(Peer::start).transpose()?;
    if let Some(flink) = &mut flink {
        let output = format!("flink-{name}");
        theirs(flink, CHECKED_TOPIC, &output).and_then(|_| check(&output))?;
    }

    let steady = |mut flink: Peer| {
        let mut round = 0;
        steady_seconds(&mut |input| {
            round += 1;
            theirs(&mut flink, topic_of(input), &format!("flink-{name}-{round}"))
        })
    };
    let flink = flink.map(steady).transpose()?.map(|seconds| options.rate(seconds));
    let runs = (0..options.rounds).map(|round| ours(MEASURED_TOPIC, &format!("perennial-{name}-{round}")));
    Ok((options.rate(median(runs.collect::<Result<_>>()?)), flink))
}

/// Has the broker make a topic, so that no job waits for it.
fn make_topic(brokers: &str, topic: &str) -> Result<()> {
    let settings = Settings::new([("bootstrap.servers", brokers)])?;
    let mut cluster = Cluster::new(settings.bootstrap, settings.dial).making_topics();
    cluster.persist(BROKER_PATIENCE, |cluster| cluster.partitions(topic))?;
    Ok(())
}

/// The messages of a topic whose transactions are committed.
fn committed(brokers: &str, topic: &str) -> Result<Vec<String>> {
    let source = KafkaSource::new(brokers, [topic], Text).with_property("isolation.level", "read_committed");
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    Ok(env.read_kafka(source.bounded()).execute_and_collect()?)
}
