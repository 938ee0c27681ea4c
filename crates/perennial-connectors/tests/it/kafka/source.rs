//! The source passes over no record, whatever becomes of its topic.

use std::time::Instant;

use perennial::Collected;
use perennial::testing::Savepoint;

use super::*;

/// A job that reads the numbers of a topic, restarts for ever, and takes checkpoints only for the test.
fn numbers(broker: &Broker, topic: &str, reset: Option<&str>) -> (StreamExecutionEnvironment, Collected<u64>) {
    let number = |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
        out.push(u64::from_le_bytes(record.value.unwrap_or_default().try_into()?));
        Ok(())
    };
    let source = KafkaSource::for_records(&broker.address, [topic], number);
    let source = reset.into_iter().fold(source, |source, reset| source.with_property("auto.offset.reset", reset));
    let env = env(2);
    env.enable_checkpointing(Duration::from_secs(3600));
    env.set_option("restart-strategy.type", "fixed-delay");
    env.set_option("restart-strategy.fixed-delay.attempts", "1000000");
    env.set_option("restart-strategy.fixed-delay.delay", "10 ms");
    let numbers = env.read_kafka(source).uid("numbers").collect();
    (env, numbers)
}

/// Has the job take checkpoints until these numbers have come out, each once.
fn expect(job: &TestJob, numbers: &Collected<u64>, expected: impl IntoIterator<Item = u64>) {
    let (started, mut found, expected) = (Instant::now(), Vec::new(), expected.into_iter().collect::<Vec<_>>());
    while found.len() < expected.len() {
        assert!(started.elapsed() < PATIENCE, "{} of {}", found.len(), expected.len());
        job.checkpoint().unwrap();
        found.extend(numbers.take());
    }
    found.sort_unstable();
    assert!(found == expected, "{} of {}", found.len(), expected.len());
}

/// What a job says that fails for good.
fn failure(job: TestJob) -> String {
    perennial_types::error_chain(&job.wait().unwrap_err())
}

fn refused(from: &Savepoint, broker: &Broker, topic: &str) -> String {
    let (env, _numbers) = numbers(broker, topic, None);
    failure(TestJob::start_from(from, &env).unwrap())
}

fn delete(topic: &str) {
    broker().tool("TopicCommand", &["--delete", "--topic", topic]);
}

/// While the job runs, and while it is stopped. The new topic is longer than the old one, so the old position is one of it, too.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_topic_that_is_made_anew_is_read_from_its_beginning() {
    const TOPIC: &str = "anew";
    write(broker(), TOPIC, 0, 0..2000);
    let (env, found) = numbers(broker(), TOPIC, None);
    let job = TestJob::start(&env).unwrap();
    expect(&job, &found, 0..2000);
    delete(TOPIC);
    write(broker(), TOPIC, 0, 10_000..20_000);
    expect(&job, &found, 10_000..20_000);

    let savepoint = job.stop().unwrap();
    delete(TOPIC);
    write(broker(), TOPIC, 0, 30_000..50_000);
    let (env, found) = numbers(broker(), TOPIC, None);
    let job = TestJob::start_from(&savepoint, &env).unwrap();
    expect(&job, &found, 30_000..50_000);
    job.cancel().unwrap();
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_source_that_is_no_longer_bounded_reads_the_records_behind_its_former_end() {
    const TOPIC: &str = "unbounded-again";
    write(broker(), TOPIC, 0, 0..300);
    let number = |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
        out.push(u64::from_le_bytes(record.value.unwrap_or_default().try_into()?));
        Ok(())
    };
    let source = KafkaSource::for_records(&broker().address, [TOPIC], number);
    // The second partition never reaches its end, and keeps the job running.
    let source = source.with_partition_stop(TOPIC, 0, 100).with_partition_stop(TOPIC, 1, 1);
    let bounded = env(1);
    bounded.enable_checkpointing(Duration::from_secs(3600));
    let found = bounded.read_kafka(source).uid("numbers").collect();
    let job = TestJob::start(&bounded).unwrap();
    expect(&job, &found, 0..100);
    let savepoint = job.stop().unwrap();

    let (env, found) = numbers(broker(), TOPIC, None);
    let job = TestJob::start_from(&savepoint, &env).unwrap();
    expect(&job, &found, 100..300);
    job.cancel().unwrap();
}

/// The broker comes back with a copy of its data that is older than what the job has read, and gets other records then.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_log_that_was_restored_from_an_older_copy_fails_the_job() {
    const TOPIC: &str = "restored";
    let broker = Broker::start();
    write(&broker, TOPIC, 0, 0..5000);
    broker.crash_and_restart_after(r#"cp -r "$1/data" "$1/copy""#);
    write(&broker, TOPIC, 0, 5000..8000);
    let (env, found) = numbers(&broker, TOPIC, None);
    let job = TestJob::start(&env).unwrap();
    expect(&job, &found, 0..8000);
    let savepoint = job.savepoint().unwrap();

    broker.crash_and_restart_after(r#"rm -r "$1/data"; mv "$1/copy" "$1/data""#);
    let text = "the partition restored-0 was read up to the offset 8000, and its log now has different records \
         from offset 5000 on (it ends at offset 5000)";
    let error = failure(job);
    assert!(error.contains(text), "{error}");

    write(&broker, TOPIC, 0, 10_000..20_000);
    let error = refused(&savepoint, &broker, TOPIC);
    // The broker has started as often as before, so its epochs tell nothing.
    assert!(error.contains("and its log does not have these records (it ends at offset 15000)"), "{error}");
    let (env, found) = numbers(&broker, TOPIC, Some("earliest"));
    let job = TestJob::start_from(&savepoint, &env).unwrap();
    expect(&job, &found, (0..5000).chain(10_000..20_000));
    job.cancel().unwrap();
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn records_that_were_deleted_before_they_were_read_fail_the_job() {
    const TOPIC: &str = "retained";
    write(broker(), TOPIC, 0, 0..1000);
    let (env, found) = numbers(broker(), TOPIC, None);
    let job = TestJob::start(&env).unwrap();
    expect(&job, &found, 0..1000);
    let savepoint = job.stop().unwrap();

    write(broker(), TOPIC, 0, 1000..3000);
    let file = broker().dir.join("retained.json");
    std::fs::write(&file, r#"{"partitions": [{"topic": "retained", "partition": 0, "offset": 2500}], "version": 1}"#)
        .unwrap();
    broker().tool("DeleteRecordsCommand", &["--offset-json-file", file.to_str().unwrap()]);
    let error = refused(&savepoint, broker(), TOPIC);
    assert!(
        error.contains("up to 1500 records of the partition retained-0 were deleted before they were read"),
        "{error}"
    );
    let (env, found) = numbers(broker(), TOPIC, Some("earliest"));
    let job = TestJob::start_from(&savepoint, &env).unwrap();
    expect(&job, &found, 2500..3000);
    job.cancel().unwrap();
}

/// A consumer cannot tell an open transaction from a committed one whose marker is late.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_backfill_waits_for_the_transactions_that_are_open_at_its_start() {
    const TOPIC: &str = "backfilled";
    let sink = || KafkaSink::new(&broker().address, TOPIC, Json::new());
    let source = || KafkaSource::new(&broker().address, [TOPIC], Json::<Visit>::new());
    let checkpointed = || {
        let env = env(1);
        // The sink rejects an interval near its transaction timeout.
        env.enable_checkpointing(Duration::from_secs(600));
        env
    };
    let first = env(1);
    first.generate(visit).count(1).sink_to_kafka(sink());
    first.execute("write").unwrap();

    let writer = checkpointed();
    let second = writer.generate(visit).rate(100.0).filter(|visit| visit.number == 1);
    second.sink_to_kafka(sink().with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce));
    let writer = TestJob::start(&writer).unwrap();
    let started = Instant::now();
    let uncommitted = || source().bounded().with_property("isolation.level", "read_uncommitted");
    while env(1).read_kafka(uncommitted()).execute_and_collect().unwrap().len() < 2 {
        assert!(started.elapsed() < PATIENCE, "the open transaction has no record");
    }

    let (backfill, (read, has_read)) = (checkpointed(), channel());
    backfill.set_option("pipeline.sql.backfill", "true");
    let visits = backfill.read_kafka(source());
    let numbers = visits.map(move |visit| {
        _ = read.send(());
        visit.number
    });
    let numbers = numbers.collect();
    let backfill = TestJob::start(&backfill).unwrap();
    let commit = std::thread::spawn(move || {
        has_read.recv_timeout(PATIENCE).unwrap();
        writer.stop().unwrap();
    });
    backfill.checkpoint().unwrap();
    assert!(numbers.take().contains(&1), "the first checkpoint lacks the transaction");
    commit.join().unwrap();
    backfill.cancel().unwrap();
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_misspelt_topic_fails_the_job_and_is_not_made() {
    write(broker(), "misspelt-orders", 0, 0..1);
    let (env, _numbers) = numbers(broker(), "misspelt-ordres", None);
    let error = failure(TestJob::start(&env).unwrap());
    assert!(error.contains("there is no Kafka topic misspelt-ordres; did you mean misspelt-orders?"), "{error}");
    assert!(!error.contains("cannot be restored"), "{error}");
    let error = connect(broker()).1.partitions("misspelt-ordres").unwrap_err();
    assert!(error.to_string().contains("UnknownTopicOrPartition"), "{error}");
}

/// The writer of a topic may start at the same moment as its reader.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_topic_that_is_made_after_the_start_is_read_from_its_beginning() {
    const TOPIC: &str = "made-later";
    let (env, found) = numbers(broker(), TOPIC, None);
    let job = TestJob::start(&env).unwrap();
    write(broker(), TOPIC, 0, 0..1000);
    expect(&job, &found, 0..1000);
    job.cancel().unwrap();
}

/// Counts the numbers of a topic in windows of 100 ms of event time, behind a slow operator, with a short idleness.
fn slow_counts(topic: &str, bounded: bool) -> (StreamExecutionEnvironment, Collected<(u64, u64)>) {
    let number = |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
        out.push(u64::from_le_bytes(record.value.unwrap_or_default().try_into()?));
        Ok(())
    };
    let source = KafkaSource::for_records(&broker().address, [topic], number);
    let env = env(1);
    env.enable_checkpointing(Duration::from_millis(100));
    env.set_auto_watermark_interval(Duration::from_millis(1));
    let event_time = WatermarkStrategy::for_monotonous_timestamps()
        .with_timestamp_assigner(|number: &u64| *number as i64)
        .with_idleness(Duration::from_millis(2));
    let counts = env
        .read_kafka(if bounded { source.bounded() } else { source })
        .map(|number: u64| {
            std::thread::sleep(Duration::from_millis(1));
            number
        })
        .assign_timestamps_and_watermarks(event_time)
        .key_by(|_: &u64| 0_u64)
        .window(TumblingEventTimeWindows::of(Duration::from_millis(100)))
        .count()
        .collect();
    (env, counts)
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_partition_that_waits_for_its_turn_is_not_idle() {
    (0..4).for_each(|partition| write(broker(), "backlog", partition, 0..300));
    let (env, counts) = slow_counts("backlog", true);
    env.execute("backlog").unwrap();
    assert_eq!(counts.take(), [(0, 400); 3]);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn an_empty_partition_becomes_idle() {
    write(broker(), "one-of-four", 0, 0..150);
    let (env, counts) = slow_counts("one-of-four", false);
    let (job, started) = (TestJob::start(&env).unwrap(), Instant::now());
    let mut found = Vec::new();
    while found.is_empty() {
        assert!(started.elapsed() < PATIENCE, "the empty partitions hold the watermark back");
        job.checkpoint().unwrap();
        found = counts.take();
    }
    assert_eq!(found, [(0, 100)]);
}

/// One subtask reads four partitions. Three of them end at 100 ms of event time until the test writes more.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_partition_that_is_ahead_waits_for_the_others() {
    const TOPIC: &str = "aligned";
    (0..3).for_each(|partition| write(broker(), TOPIC, partition, 0..100));
    write(broker(), TOPIC, 3, 0..20_000);
    let aligned = |bounded: bool| {
        let number = |record: &ConsumerRecord<'_>, out: &mut Vec<u64>| {
            out.push(u64::from_le_bytes(record.value.unwrap_or_default().try_into()?));
            Ok(())
        };
        let source = KafkaSource::for_records(&broker().address, [TOPIC], number);
        let event_time = WatermarkStrategy::for_monotonous_timestamps()
            .with_timestamp_assigner(|number: &u64| *number as i64)
            .with_watermark_alignment("group", Duration::from_secs(1));
        let env = env(1);
        env.enable_checkpointing(if bounded { Duration::from_millis(100) } else { Duration::from_secs(3600) });
        let numbers = env.read_kafka(if bounded { source.bounded() } else { source });
        let numbers = numbers.assign_timestamps_and_watermarks(event_time).collect();
        (env, numbers)
    };

    // A partition that a bounded source has read to its end holds nothing back.
    let (env, numbers) = aligned(true);
    env.execute("bounded").unwrap();
    assert_eq!(numbers.take().len(), 20_300);

    let (env, numbers) = aligned(false);
    let (job, started, mut found) = (TestJob::start(&env).unwrap(), Instant::now(), Vec::new());
    let mut read = |count: usize| {
        while found.len() < count {
            assert!(started.elapsed() < PATIENCE, "{} of {count}", found.len());
            job.checkpoint().unwrap();
            found.extend(numbers.take());
        }
        job.checkpoint().unwrap();
        found.extend(numbers.take());
        found.len()
    };
    let before = read(300 + 1100);
    assert!(before < 5000, "{before} records: more than the drift and one poll");
    (0..3).for_each(|partition| write(broker(), TOPIC, partition, 100..20_000));
    assert_eq!(read(80_000), 80_000);
    job.cancel().unwrap();
}
