//! Kafka aborts transactions that a completed checkpoint has.

use perennial_kafka::producer::{Producer, fence};
use perennial_kafka::records::NewRecord;
use perennial_kafka::{Cluster, ConsumerOptions};

use super::*;
use crate::kafka::{ConsumerRecord, ProducerRecord};

fn connect() -> Cluster {
    Cluster::new(vec![broker().address.clone()], Default::default())
}

/// Creates a topic in which all records have an order.
fn one_partition(topic: &str) -> &str {
    broker().tool("TopicCommand", &["--create", "--topic", topic, "--partitions", "1"]);
    topic
}

/// Does what the broker does at the transaction timeout.
fn time_out(taken: &Taken) {
    for transaction in taken.transactions.iter().filter_map(KafkaTransaction::prepared) {
        fence(&mut connect(), &transaction.transactional_id, PATIENCE).unwrap();
    }
}

fn subtask_of(job: u8, attempt: u32, subtask: u32, parallelism: u32) -> RuntimeContext {
    let context = context(1, job, attempt, false);
    let mut task = context.task().clone();
    (task.attempt.subtask, task.parallelism) = (subtask, parallelism);
    RuntimeContext::new(task, context.operator(), context.metrics().clone(), context.waker())
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn aborted_records_are_published_once_and_before_newer_ones() {
    let topic = one_partition("republished");
    let mut first = open(broker(), topic, &context(1, 50, 0, false), None).unwrap();
    write(&mut first, 0..10);
    let older = take(&mut first, 1);
    write(&mut first, 10..20);
    let mut taken = take(&mut first, 2);
    taken.transactions.splice(0..0, older.transactions.clone());
    write(&mut first, 20..25);
    time_out(&older);
    let error = commit(&mut first, &older.transactions[0]).unwrap_err();
    assert!(!error.is::<SuppressRestarts>(), "{error}");
    drop(first);

    // An attempt dies between the two copies, and the next one within the second copy.
    let halfway = Taken { transactions: Vec::new(), ..taken.clone() };
    let (plan, schema) = KafkaSink::new(&broker().address, topic, Text).plan();
    let (plan, second) = (Arc::new(plan.unwrap()), context(1, 50, 1, false));
    let mut dying = Resumable(ExactlyOnceSink::new(Arc::clone(&plan), schema, second.task()).unwrap());
    let reopened = Reopened { checkpoint: taken.checkpoint, job_went_on: false, transactions: &taken.transactions };
    TwoPhaseSink::<String>::initialize(&mut dying, SinkInit::new(&second, Some(reopened), halfway.notes)).unwrap();
    commit(&mut dying, &taken.transactions[0]).unwrap();
    assert_eq!(in_log_order(broker(), topic), lines(0..10));
    let newer = taken.transactions[1].prepared().unwrap();
    let producer = Producer::start(connect(), plan.settings.producer.clone()).unwrap();
    drop(producer.begin(&format!("{}.copy.{}.{}", newer.transactional_id, newer.producer_id, newer.producer_epoch)));
    let record = NewRecord { value: Some(b"0010"), ..NewRecord::default() };
    while producer.send(topic, None, &record).is_err() {
        producer.wait_for_room(PATIENCE / 1000);
    }
    producer.flush().wait(PATIENCE).unwrap().unwrap();

    drop(open(broker(), topic, &context(1, 50, 2, false), Some(&taken)).unwrap());
    // The attempt that was believed dead wakes up.
    commit(&mut dying, &taken.transactions[1]).unwrap();
    let mut last = open(broker(), topic, &context(1, 51, 0, false), Some(&taken)).unwrap();
    write(&mut last, 20..30);
    let newest = take(&mut last, 3);
    commit_all(&mut last, &newest);
    assert_eq!(in_log_order(broker(), topic), lines(0..30));
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn after_a_rescale_newer_records_wait_for_the_copy_of_another_subtask() {
    let topic = one_partition("republished-after-rescale");
    let mut first = open(broker(), topic, &subtask_of(52, 0, 0, 1), None).unwrap();
    write(&mut first, 0..10);
    let taken = take(&mut first, 1);
    time_out(&taken);
    let nothing = Taken { transactions: Vec::new(), ..taken.clone() };
    let mut added = open(broker(), topic, &subtask_of(52, 1, 1, 2), Some(&nothing)).unwrap();
    let mut batch = lines(10..20);
    added.try_write(&mut batch).unwrap();
    assert_eq!(batch.len(), 10);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            added.write(&mut batch).unwrap();
            let newest = take(&mut added, 2);
            commit_all(&mut added, &newest);
        });
        open(broker(), topic, &subtask_of(52, 1, 0, 2), Some(&taken)).unwrap();
    });
    assert_eq!(in_log_order(broker(), topic), lines(0..20));
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_copy_has_the_keys_headers_times_and_partitions_of_the_original() {
    let topics = ["republished-a", "republished-b"];
    let sink = KafkaSink::for_records(&broker().address, topics[0], move |number: &u32, out: &mut ProducerRecord| {
        out.set_topic(topics[*number as usize % 2]);
        out.set_partition(number % 3);
        out.set_timestamp(1_700_000_000_000 + i64::from(*number));
        out.add_header("number", Some(&number.to_le_bytes()));
        out.key().extend(number.to_le_bytes());
        if !number.is_multiple_of(5) {
            out.value().extend([7; 500]);
        }
        Ok(())
    });
    let open = |attempt, from: Option<(&[KafkaTransaction], Vec<u8>)>| {
        let (plan, schema) = sink.clone().with_property("compression.type", "lz4").plan();
        let context = context(1, 53, attempt, false);
        let mut subtask = Resumable(ExactlyOnceSink::new(Arc::new(plan.unwrap()), schema, context.task()).unwrap());
        let (transactions, notes) = from.unzip();
        let reopened =
            transactions.map(|transactions| Reopened { checkpoint: CheckpointId(1), job_went_on: false, transactions });
        TwoPhaseSink::<u32>::initialize(&mut subtask, SinkInit::new(&context, reopened, Vec::from_iter(notes)))
            .unwrap();
        subtask
    };
    let read = |level| {
        let describe = |record: &ConsumerRecord<'_>, out: &mut Vec<String>| {
            let headers = Vec::from_iter(record.headers);
            out.push(format!("{} {:?} {:?} {headers:?}", record.timestamp, record.key, record.value.map(<[u8]>::len)));
            Ok(())
        };
        let env = StreamExecutionEnvironment::local();
        let source = KafkaSource::for_records(&broker().address, topics, describe).bounded();
        let mut records = env.read_kafka(source.with_property("isolation.level", level)).execute_and_collect().unwrap();
        records.sort();
        records
    };
    let mut first = open(0, None);
    first.write(&mut Vec::from_iter(0..3000_u32)).unwrap();
    let transaction = TwoPhaseSink::<u32>::prepare(&mut first, CheckpointId(1), false).unwrap().unwrap().transaction;
    let (original, written) = (transaction.prepared().unwrap(), read("read_uncommitted"));
    assert_eq!((original.extents.len(), written.len()), (6, 3000));
    fence(&mut connect(), &original.transactional_id, PATIENCE).unwrap();
    let note = TwoPhaseSink::<u32>::note(&first).unwrap();
    let mut second = open(1, Some((std::slice::from_ref(&transaction), note)));
    TwoPhaseSink::<u32>::commit(&mut second, &transaction).unwrap();
    await_commits(&mut connect(), PATIENCE, |_| true).unwrap();
    assert!(read("read_committed") == written);
    let ends = Vec::from_iter(original.extents.iter().map(|extent| {
        let partition =
            perennial_kafka::TopicPartition { topic: extent.topic.as_str().into(), partition: extent.partition };
        (partition, perennial_kafka::Start::Latest)
    }));
    let mut found = BTreeMap::new();
    perennial_kafka::consumer::find_positions(&mut connect(), &ConsumerOptions::default(), &ends, &mut found).unwrap();
    // Each partition has its 500 records twice, and two markers.
    assert_eq!(Vec::from_iter(found.values().map(|end| end.offset)), [1002; 6]);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn nothing_is_published_again_if_kafka_has_deleted_a_record() {
    let topic = one_partition("republished-in-part");
    let mut first = open(broker(), topic, &context(1, 54, 0, false), None).unwrap();
    write(&mut first, 0..7);
    let taken = take(&mut first, 1);
    time_out(&taken);
    let offsets = tempfile::NamedTempFile::new().unwrap();
    let json = format!(r#"{{"version": 1, "partitions": [{{"topic": "{topic}", "partition": 0, "offset": 2}}]}}"#);
    std::fs::write(offsets.path(), json).unwrap();
    broker().tool("DeleteRecordsCommand", &["--offset-json-file", offsets.path().to_str().unwrap()]);
    let text = refused(open(broker(), topic, &context(1, 54, 1, false), Some(&taken)));
    for part in ["7 records for the topic republished-in-part are LOST", "no longer has all", "accept-inexact-output"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    open(broker(), topic, &context(1, 54, 2, true), Some(&taken)).unwrap();
    assert_eq!(committed(broker(), topic), lines(0..0));
}

/// The other job has written the same rows, from an older checkpoint.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn nothing_is_published_again_behind_the_records_of_another_job() {
    let topic = "republished-too-late";
    let mut first = open(broker(), topic, &context(1, 55, 0, false), None).unwrap();
    write(&mut first, 0..10);
    let older = take(&mut first, 1);
    commit_all(&mut first, &older);
    write(&mut first, 10..20);
    let newer = take(&mut first, 2);
    time_out(&newer);
    let mut other = open(broker(), topic, &context(1, 56, 0, false), Some(&older)).unwrap();
    write(&mut other, 10..15);
    let taken = take(&mut other, 2);
    commit_all(&mut other, &taken);
    let text = refused(open(broker(), topic, &context(1, 55, 1, false), Some(&newer)));
    assert!(text.contains("newer records are committed"), "{text}");
    assert_eq!(committed(broker(), topic), lines(0..15));
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_broker_that_allows_no_transaction_refuses_the_sink_before_its_first_record() {
    let broker = Broker::start();
    broker.crash_and_restart_after(
        r#"printf '%s\n' transaction.state.log.replication.factor=3 >>"$1/server.properties""#,
    );
    let text = refused(open(&broker, "unreplicated", &context(1, 57, 0, false), None));
    for part in ["`transaction.state.log.replication.factor` is 3", "'at-least-once'"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}
