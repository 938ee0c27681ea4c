//! Topics of a real Apache Kafka, written and read by jobs in this process.

mod source;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use perennial::prelude::*;
use perennial::testing::TestJob;
use perennial::{CheckpointId, Prepared, TwoPhaseSink};
use perennial_connectors::prelude::*;
use perennial_kafka::consumer::{ConsumerOptions, TopicPartition, find_positions};
use perennial_kafka::producer::{Producer, await_commits, open_transactions};
use perennial_kafka::records::NewRecord;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Failure, Start};
use perennial_test_servers::kafka::{Broker, broker};
use perennial_types::{OperatorId, error_chain};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
struct Visit {
    page: String,
    number: u64,
}

fn visit(number: u64) -> Visit {
    Visit { page: format!("/page/{}", number % 7), number }
}

fn env(parallelism: u32) -> StreamExecutionEnvironment {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(parallelism);
    env
}

/// What a topic has for readers of committed records.
fn committed(broker: &Broker, topic: &str) -> Vec<Visit> {
    // Kafka confirms a commit before every partition has its marker.
    await_commits(&mut connect(broker).1, PATIENCE, |_| true).unwrap();
    let source = KafkaSource::new(&broker.address, [topic], Json::new()).bounded();
    let mut visits = env(3).read_kafka(source).execute_and_collect().unwrap();
    visits.sort_by_key(|visit: &Visit| visit.number);
    visits
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn what_is_written_is_read_with_its_key() {
    let env = env(2);
    let sink = KafkaSink::new(&broker().address, "visits", Json::new()).with_key(|visit: &Visit| visit.page.clone());
    env.generate(visit).count(10_000).sink_to_kafka(sink);
    env.execute("write").unwrap();
    assert!(committed(broker(), "visits").into_iter().eq((0..10_000).map(visit)));

    let by_key =
        KafkaSource::for_records(&broker().address, ["visits"], |record: &ConsumerRecord<'_>, out: &mut Vec<_>| {
            let key = String::from_utf8(record.key.unwrap_or_default().to_vec())?;
            out.push((key, record.timestamp > 1_600_000_000_000));
            Ok(())
        });
    let keys = self::env(1).read_kafka(by_key.bounded()).execute_and_collect().unwrap();
    assert_eq!(keys.len(), 10_000);
    assert!(keys.iter().all(|(key, is_recent)| key.starts_with("/page/") && *is_recent));
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn records_that_cannot_be_read_are_a_stream_of_their_own() {
    let env = env(1);
    let lines = ["{\"page\":\"/a\",\"number\":1}", "not json", "{\"page\":\"/b\",\"number\":2}"].map(str::to_owned);
    env.from_collection(lines).sink_to_kafka(KafkaSink::new(&broker().address, "mixed", Text));
    env.execute("write").unwrap();

    let source = || KafkaSource::new(&broker().address, ["mixed"], Json::<Visit>::new()).bounded();
    let env = self::env(2);
    let (visits, bad) = env.read_kafka_and_bad_records(source());
    let (visits, bad) = (visits.collect(), bad.collect());
    env.execute("read").unwrap();
    assert_eq!(visits.take().len(), 2);
    let bad = bad.take();
    assert_eq!((bad.len(), bad[0].value.as_deref()), (1, Some(b"not json".as_slice())));
    assert!(bad[0].to_string().contains("of mixed-"), "{}", bad[0]);

    assert_eq!(self::env(1).read_kafka(source().skip_bad_records()).execute_and_collect().unwrap().len(), 2);
    let error = self::env(1).read_kafka(source()).execute_and_collect().unwrap_err();
    assert!(format!("{error:?}").contains("not json") || format!("{error:?}").contains("mixed"), "{error:?}");
}

/// From topic to topic while the job fails again and again, and the broker is killed once.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn each_record_comes_out_once_whatever_fails() {
    const COUNT: u64 = 20_000;
    let broker = Arc::new(Broker::start());
    let crashing = Arc::clone(&broker);
    let env = env(2);
    env.generate(visit).count(COUNT).sink_to_kafka(KafkaSink::new(&broker.address, "in", Json::new()));
    env.execute("write").unwrap();

    let env = self::env(2);
    env.enable_checkpointing(Duration::from_millis(100));
    env.set_option("restart-strategy.type", "fixed-delay");
    env.set_option("restart-strategy.fixed-delay.attempts", "100");
    env.set_option("restart-strategy.fixed-delay.delay", "0 ms");
    let (seen, crashed) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let source = KafkaSource::new(&broker.address, ["in"], Json::<Visit>::new()).bounded().with_group_id("copies");
    let copies = env.read_kafka(source).uid("in").try_map(move |visit: Visit| {
        // Slow enough for many checkpoints.
        std::thread::sleep(Duration::from_micros(100));
        let seen = seen.fetch_add(1, Ordering::Relaxed);
        if seen == COUNT / 2 && !crashed.swap(true, Ordering::Relaxed) {
            crashing.crash_and_restart();
        }
        if seen % 6_000 == 5_999 { Err("provoked") } else { Ok(visit) }
    });
    let sink = KafkaSink::new(&broker.address, "out", Json::new()).with_key(|visit: &Visit| visit.page.clone());
    copies.sink_to_kafka(sink).uid("out");
    env.execute("copy").unwrap();
    // A broker answers a commit before it has marked the transaction in all partitions.
    let (ended, mut copied) = (Instant::now(), committed(&broker, "out"));
    while copied.len() < COUNT as usize && ended.elapsed() < PATIENCE {
        copied = committed(&broker, "out");
    }
    assert!(copied.iter().cloned().eq((0..COUNT).map(visit)), "{} records", copied.len());
}

/// A job that restarts whenever that may help.
fn restarting() -> StreamExecutionEnvironment {
    let env = env(1);
    env.enable_checkpointing(Duration::from_millis(100));
    env.set_option("restart-strategy.type", "fixed-delay");
    env.set_option("restart-strategy.fixed-delay.attempts", "1000000");
    env.set_option("restart-strategy.fixed-delay.delay", "0 ms");
    env
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn what_no_restart_cures_fails_the_job_with_the_option_to_change() {
    broker().make_topic("small-records", 20_000);
    let exactly_once =
        || KafkaSink::new(&broker().address, "small-records", Text).with_key(|_: &String| "the large one");
    let sink = || exactly_once().with_delivery_guarantee(DeliveryGuarantee::AtLeastOnce);
    let large = "x".repeat(30_000);
    for (sink, line, parts) in [
        (sink(), &large, ["small-records", "`max.message.bytes` (20000 bytes)", "the large one"]),
        (exactly_once(), &large, ["small-records", "`max.message.bytes` (20000 bytes)", "the large one"]),
        (
            sink().with_property("max.request.size", "1000"),
            &large,
            ["small-records", "max.request.size", "the large one"],
        ),
        (
            exactly_once().with_property("transaction.timeout.ms", "3600000"),
            &"small".to_owned(),
            ["'at-least-once'", "`transaction.timeout.ms` is 3600000", "`transaction.max.timeout.ms` of 900000 ms"],
        ),
    ] {
        let env = restarting();
        env.from_collection([line.clone()]).sink_to_kafka(sink);
        let error = error_chain(&env.execute("refused").unwrap_err());
        assert!(parts.iter().all(|part| error.contains(part)), "{parts:?}: {error}");
    }
}

/// Records that were written after the savepoint would be in the topic twice.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_job_does_not_start_from_a_savepoint_behind_which_records_were_written() {
    let job = || {
        let env = env(2);
        env.enable_checkpointing(Duration::from_secs(300));
        let sink = KafkaSink::new(&broker().address, "went-on", Json::new());
        let sink = sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce);
        env.generate(visit).rate(10_000.0).uid("visits").sink_to_kafka(sink).uid("went-on");
        env
    };
    let first = TestJob::start(&job()).unwrap();
    first.checkpoint().unwrap();
    let older = first.savepoint().unwrap();
    std::thread::sleep(Duration::from_millis(100));
    first.checkpoint().unwrap();
    let newest = first.stop().unwrap();
    let refused = TestJob::start_from(&older, &job()).and_then(TestJob::wait).unwrap_err();
    let refused = error_chain(&refused);
    assert!(refused.contains("the topic went-on has ") && refused.contains("accept-inexact-output"), "{refused}");
    TestJob::start_from(&newest, &job()).unwrap().stop().unwrap();
    let all_the_same = job();
    all_the_same.set_option("execution.state-recovery.accept-inexact-output", "true");
    TestJob::start_from(&older, &all_the_same).unwrap().stop().unwrap();
}

const PATIENCE: Duration = Duration::from_secs(60);

fn connect(broker: &Broker) -> (Settings, Cluster) {
    let settings = Settings::new([("bootstrap.servers", broker.address.as_str())]).unwrap();
    let cluster = Cluster::new(settings.bootstrap.clone(), settings.dial.clone());
    (settings, cluster)
}

/// A sink because of which no checkpoint is complete as long as it is there.
#[derive(Default)]
struct NeverReady(Vec<Sender<()>>);

impl TwoPhaseSink<u64> for NeverReady {
    type Transaction = u64;

    fn write(&mut self, _: &mut Vec<u64>) -> Result<(), UserError> {
        Ok(())
    }

    fn prepare(&mut self, _: CheckpointId, _: bool) -> Result<Option<Prepared<u64>>, UserError> {
        let (here, gone) = channel();
        self.0.push(here);
        let durable = move || {
            // Nobody sends anything: the other end is dropped with the sink.
            let _ = gone.recv();
            Ok(())
        };
        Ok(Some(Prepared { transaction: 0, durable: Box::new(durable) }))
    }

    fn commit(&mut self, _: &u64) -> Result<(), UserError> {
        Ok(())
    }
}

/// Readers of committed records would wait for them until they time out.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_job_that_is_cancelled_or_fails_leaves_no_transaction_open() {
    for fails in [false, true] {
        ends_without_open_transactions(fails);
    }
}

fn ends_without_open_transactions(fails: bool) {
    let env = env(2);
    env.enable_checkpointing(Duration::from_millis(100));
    let sink = KafkaSink::new(&broker().address, "cancelled", Json::new());
    let sink = sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce);
    let is_broken = Arc::new(AtomicBool::new(false));
    let breaks = Arc::clone(&is_broken);
    let visits = env.generate(visit).rate(10_000.0).try_map(move |visit: Visit| match breaks.load(Ordering::Relaxed) {
        true => Err("provoked"),
        false => Ok(visit),
    });
    visits.sink_to_kafka(sink).uid("cancelled");
    env.generate(|number| number).rate(10.0).two_phase_sink_to(|_| Ok::<_, UserError>(NeverReady::default()));
    let job = TestJob::start(&env).unwrap();

    let (mut cluster, operator) = (connect(broker()).1, format!("-{}-", OperatorId::of_uid("cancelled")));
    let mut open = || open_transactions(&mut cluster, PATIENCE, |name| name.contains(&operator)).unwrap();
    let started = Instant::now();
    // Each subtask has prepared one for the checkpoint, and writes to the next.
    while open().len() < 4 {
        assert!(started.elapsed() < PATIENCE, "{:?}", open());
    }
    if fails {
        is_broken.store(true, Ordering::Relaxed);
        job.wait().unwrap_err();
    } else {
        job.cancel().unwrap();
    }
    assert_eq!(open(), [] as [&str; 0], "fails: {fails}");
}

/// Writes numbers to a partition.
fn write(broker: &Broker, topic: &str, partition: u32, numbers: std::ops::Range<u64>) {
    let (settings, cluster) = connect(broker);
    let mut cluster = cluster.making_topics();
    cluster.persist(PATIENCE, |cluster| cluster.partitions(topic)).unwrap();
    let producer = Producer::start(cluster, settings.producer).unwrap();
    // Brokers delete what is old.
    let timestamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    for number in numbers {
        let value = number.to_le_bytes();
        let record = NewRecord { value: Some(&value), timestamp, ..NewRecord::default() };
        while producer.send(topic, Some(partition), &record).is_err() {
            assert!(producer.flush().wait(PATIENCE).unwrap().is_none());
        }
    }
    producer.flush().wait(PATIENCE).unwrap();
}

/// Eight partitions in two subtasks, and one of them is far behind: a restart finds it beside others whose next records are much later.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn windows_drop_no_record_of_a_partition_that_is_behind() {
    const TOPICS: [&str; 2] = ["ahead", "behind"];
    let windows = |bounded: bool| {
        let numbers =
            KafkaSource::for_records(&broker().address, TOPICS, |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
                out.push(u64::from_le_bytes(record.value.unwrap_or_default().try_into()?));
                Ok(())
            });
        let env = env(2);
        env.enable_checkpointing(Duration::from_secs(3600));
        let event_time =
            WatermarkStrategy::for_monotonous_timestamps().with_timestamp_assigner(|number: &u64| *number as i64);
        let windows = env
            .read_kafka(if bounded { numbers.bounded() } else { numbers })
            .uid("numbers")
            .assign_timestamps_and_watermarks(event_time)
            .key_by(|_: &u64| 0_u64)
            .window(TumblingEventTimeWindows::of(Duration::from_secs(1)))
            .process(|_: &u64, context: &WindowContext, numbers, out| {
                out.collect((context.window.start, numbers.len() as u64));
                Ok::<_, UserError>(())
            })
            .uid("windows")
            .collect();
        (env, windows)
    };
    let partitions = || TOPICS.into_iter().flat_map(|topic| (0..4).map(move |partition| (topic, partition)));
    let late = ("behind", 2);
    for (topic, partition) in partitions() {
        write(broker(), topic, partition, if (topic, partition) == late { 0..10 } else { 0..10_000 });
    }
    let (env, before) = windows(false);
    let job = TestJob::start(&env).unwrap();
    // All of it is read at some time; the restart is right whenever it comes.
    job.checkpoint().unwrap();
    let savepoint = job.stop().unwrap();
    for (topic, partition) in partitions() {
        write(broker(), topic, partition, if (topic, partition) == late { 10..20_000 } else { 10_000..20_000 });
    }
    let (env, after) = windows(true);
    TestJob::start_from(&savepoint, &env).unwrap().wait().unwrap();
    let mut found = [before.take(), after.take()].concat();
    found.sort_unstable();
    assert_eq!(found, (0..20).map(|second| (second * 1000, 8000)).collect::<Vec<(i64, u64)>>());
}

/// The job of a savepoint commits what the savepoint has. So it does not matter how the job ends, nor how long it takes until another one starts
/// from there: here longer than Kafka keeps a transaction open.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_savepoint_loses_no_record_however_late_a_job_starts_from_it() {
    const COUNT: u64 = 20_000;
    const TOPICS: [&str; 2] = ["late", "late-after-a-failure"];
    let timeout = Duration::from_secs(10);
    let written = Arc::new(AtomicU64::new(0));
    let job = |topic: &str| {
        let (env, written) = (env(2), Arc::clone(&written));
        env.enable_checkpointing(Duration::from_secs(7)).set_option("execution.checkpointing.min-pause", "1 h");
        let sink = KafkaSink::new(&broker().address, topic, Json::new())
            .with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce)
            .with_property("transaction.timeout.ms", &timeout.as_millis().to_string());
        let visits = env.generate(visit).count(COUNT).rate(5000.0).uid("visits");
        let visits = visits.map(move |visit: Visit| {
            written.fetch_add(1, Ordering::Relaxed);
            visit
        });
        visits.sink_to_kafka(sink).uid("sink");
        env
    };
    let savepoints = TOPICS.map(|topic| {
        let job = TestJob::start(&job(topic)).unwrap();
        job.checkpoint().unwrap();
        let (since, started) = (written.load(Ordering::Relaxed), Instant::now());
        while written.load(Ordering::Relaxed) < since + 1000 {
            assert!(started.elapsed() < PATIENCE);
        }
        let savepoint = job.savepoint().unwrap();
        if topic == TOPICS[1] {
            job.fail_all().unwrap();
        }
        job.cancel().unwrap();
        savepoint
    });
    // Kafka looks every ten seconds for transactions that are too old.
    std::thread::sleep(timeout + Duration::from_secs(12));
    for (topic, savepoint) in TOPICS.into_iter().zip(savepoints) {
        TestJob::start_from(&savepoint, &job(topic)).unwrap().wait().unwrap();
        let found: Vec<u64> = committed(broker(), topic).into_iter().map(|visit| visit.number).collect();
        assert!(found.iter().copied().eq(0..COUNT), "{topic}: {} of {COUNT}", found.len());
    }
}

/// What a group has committed for the first partition of a topic.
fn committed_by(group: &str, topic: &str) -> Option<i64> {
    let (settings, mut cluster) = connect(broker());
    let options = ConsumerOptions { group: Some(group.to_owned()), ..settings.consumer };
    let partition = TopicPartition { topic: topic.into(), partition: 0 };
    let (starts, mut found) = ([(partition.clone(), Start::Committed)], BTreeMap::new());
    match cluster.persist(PATIENCE, |cluster| find_positions(cluster, &options, &starts, &mut found)) {
        Ok(()) => found.get(&partition).map(|position| position.offset),
        Err(error) if matches!(error.failure(), Failure::NoOffset { .. }) => None,
        Err(error) => panic!("{error:?}"),
    }
}

/// The group hears of checkpoints, of what was read by the clock, or of nothing.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_group_hears_what_the_options_say() {
    write(broker(), "group-offsets", 0, 0..10);
    for (group, properties, is_told) in [
        ("by-checkpoint", &[][..], true),
        ("by-nothing", &[("commit.offsets.on.checkpoint", "false")][..], false),
        (
            "by-clock",
            &[
                ("commit.offsets.on.checkpoint", "false"),
                ("enable.auto.commit", "true"),
                ("auto.commit.interval.ms", "10"),
            ][..],
            true,
        ),
    ] {
        let source = KafkaSource::new(&broker().address, ["group-offsets"], Text).with_group_id(group);
        let source = properties.iter().fold(source, |source, (key, value)| source.with_property(key, value));
        let env = env(1);
        env.enable_checkpointing(Duration::from_secs(300));
        env.read_kafka::<String, _>(source).discard();
        let job = TestJob::start(&env).unwrap();
        job.checkpoint().unwrap();
        let started = Instant::now();
        while is_told && committed_by(group, "group-offsets").is_none() {
            assert!(started.elapsed() < PATIENCE, "{group}");
        }
        job.stop().unwrap();
        assert_eq!(committed_by(group, "group-offsets").is_some(), is_told, "{group}");
    }
}
