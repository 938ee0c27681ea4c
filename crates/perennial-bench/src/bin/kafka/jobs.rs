//! Jobs with Kafka as a user would write them. This program is their artifact, and runs them in its own process as well.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use perennial::prelude::*;
use perennial_bench::processor::own_seconds;
use perennial_connectors::prelude::*;

use crate::client::sum_below;
use crate::topic::{number, numbers, value};

/// Keys of windows, and numbers in each ms of event time. `Peer.java` has them too.
const KEYS: u64 = 1000;
const NUMBERS_PER_MS: u64 = 1000;

/// Where jobs read and write.
pub(crate) const INPUT: &str = "numbers";
pub(crate) const OUTPUT: &str = "results";

/// What `results` writes for each of its records: the key, how many there were of it, and when the record was sent, in µs since 1970.
pub(crate) type Counted = (u64, u64, u64);

/// The jobs of this program.
pub(crate) fn registry() -> JobRegistry {
    JobRegistry::new()
        .job("read", read)
        .job("write", write)
        .job("pass_through", pass_through)
        .job("windows", windows)
        .job("results", results)
}

/// Runs a job in this process and prints the processor time that it has taken. With [`Quarter`]: from there on.
pub(crate) fn run(arguments: &[OsString]) -> ExitCode {
    let code = registry().run_with(arguments);
    println!("{}", own_seconds() - QUARTER.get().unwrap_or(&0.0));
    code
}

/// The processor time when a quarter of the records was read.
static QUARTER: OnceLock<f64> = OnceLock::new();

/// Notes when a quarter of the records is read: what comes before is no steady work.
#[derive(Clone)]
struct Quarter {
    at: u64,
    records: u64,
}

impl Quarter {
    fn of(args: &Args) -> Result<Self, JobError> {
        Ok(Self { at: args.parse_or("records", 0)? / 4, records: 0 })
    }

    #[inline]
    fn count(&mut self) {
        static ALL: AtomicU64 = AtomicU64::new(0);
        self.records += 1;
        if self.records.is_multiple_of(1024) && ALL.fetch_add(1024, Ordering::Relaxed) >= self.at {
            QUARTER.get_or_init(own_seconds);
        }
    }
}

/// Adds up the numbers of a topic. Takes what the client alone does.
fn read(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let [_, topic, records, properties @ ..] = args.positional() else { return Err(missing("topic and records")) };
    let expected = sum_below(records.parse().map_err(|_| missing("records"))?);
    let source = KafkaSource::for_records("", [topic], |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
        out.push(number(record.value));
        Ok(())
    });
    let properties = properties.iter().filter_map(|property| property.split_once('='));
    let source = properties.fold(source.bounded(), |source, (key, value)| source.with_property(key, value));
    env.read_kafka(source).sink_to(move |_| Sum { numbers: 0, expected });
    Ok(())
}

/// Writes numbers to a topic. Takes the same.
fn write(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let [_, topic, records, properties @ ..] = args.positional() else { return Err(missing("topic and records")) };
    let records = records.parse().map_err(|_| missing("records"))?;
    let sink = KafkaSink::for_records("", topic, |number: &u64, out: &mut ProducerRecord| {
        out.value().extend_from_slice(&value([*number]));
        Ok(())
    });
    let properties = properties.iter().filter_map(|property| property.split_once('='));
    let sink = properties.fold(sink, |sink, (key, value)| sink.with_property(key, value));
    env.from_sequence(0..records).sink_to_kafka(sink.with_delivery_guarantee(DeliveryGuarantee::AtLeastOnce));
    Ok(())
}

fn missing(name: &str) -> JobError {
    JobError::Argument { name: name.to_owned(), problem: "is missing".to_owned() }
}

struct Sum {
    numbers: u64,
    expected: u64,
}

impl Sink<u64> for Sum {
    fn write(&mut self, batch: &mut Vec<u64>) -> Result<(), UserError> {
        self.numbers = batch.iter().fold(self.numbers, |sum, number| sum.wrapping_add(*number));
        Ok(())
    }

    fn finish(&mut self) -> Result<(), UserError> {
        if self.numbers == self.expected { Ok(()) } else { Err("other records came than were written".into()) }
    }
}

/// Values from one topic to another as they are.
fn pass_through(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let brokers = args.require("brokers")?;
    let mut quarter = Quarter::of(args)?;
    let source = KafkaSource::for_records(brokers, [INPUT], move |record: &ConsumerRecord<'_>, out: &mut Vec<_>| {
        quarter.count();
        out.extend(record.shared_value());
        Ok(())
    });
    let sink = KafkaSink::new(brokers, OUTPUT, Bytes);
    env.enable_checkpointing(Duration::from_secs(1));
    env.read_kafka(source.bounded()).sink_to_kafka(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce));
    Ok(())
}

/// Count by key in windows of one second.
fn windows(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let brokers = args.require("brokers")?;
    let mut quarter = Quarter::of(args)?;
    let source = KafkaSource::for_records(brokers, [INPUT], move |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
        quarter.count();
        out.push(number(record.value));
        Ok(())
    });
    let strategy = WatermarkStrategy::for_monotonous_timestamps()
        .with_timestamp_assigner(|number: &u64| (number / NUMBERS_PER_MS) as i64);
    env.enable_checkpointing(Duration::from_secs(1));
    let counts = env
        .read_kafka(source.bounded())
        .assign_timestamps_and_watermarks(strategy)
        .key_by(|number| number % KEYS)
        .window(TumblingEventTimeWindows::of(Duration::from_secs(1)))
        .count();
    let sink = KafkaSink::for_records(brokers, OUTPUT, |(key, count): &(u64, u64), out: &mut ProducerRecord| {
        [key, count].iter().for_each(|part| out.value().extend(part.to_le_bytes()));
        Ok(())
    });
    counts.sink_to_kafka(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce));
    Ok(())
}

/// A running count by key: one result for each record, which says when the record was sent.
fn results(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let brokers = args.require("brokers")?;
    env.enable_checkpointing(Duration::from_millis(args.parse_or("interval-ms", 200)?));
    let source = KafkaSource::for_records(brokers, [INPUT], |record: &ConsumerRecord<'_>, out: &mut Vec<Counted>| {
        let [number, sent_us] = numbers(record.value);
        out.push((number % KEYS, 1, sent_us));
        Ok(())
    });
    let sink = KafkaSink::for_records(brokers, OUTPUT, |(key, count, sent_us): &Counted, out: &mut ProducerRecord| {
        [key, count, sent_us].iter().for_each(|part| out.value().extend(part.to_le_bytes()));
        Ok(())
    });
    env.read_kafka(source)
        .uid("numbers")
        .key_by(|(key, ..)| *key)
        .reduce(|before, next| (next.0, before.1 + next.1, next.2))
        .uid("counts")
        .sink_to_kafka(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce))
        .uid("results");
    Ok(())
}
