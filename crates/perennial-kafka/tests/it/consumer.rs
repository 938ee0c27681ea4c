//! The consumer beside a real broker.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_kafka::connection::Dial;
use perennial_kafka::kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use perennial_kafka::kafka_protocol::messages::{ProduceRequest, TopicName};
use perennial_kafka::kafka_protocol::protocol::StrBytes;
use perennial_kafka::producer::{Producer, ProducerOptions, SendError};
use perennial_kafka::records::{BatchBuilder, Compression, NewRecord, ProducerStamp};
use perennial_kafka::{
    Cluster, Consumer, ConsumerOptions, Error, Event, Failure, Position, Reset, Start, TopicPartition,
};
use perennial_test_servers::kafka::broker;

const PATIENCE: Duration = Duration::from_secs(30);

fn partition(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition { topic: topic.into(), partition }
}

/// Appends one batch: values with their timestamps.
fn append(to: &TopicPartition, records: &[(i64, &str)]) {
    let mut batch = BatchBuilder::in_memory(Vec::new());
    for (timestamp, value) in records {
        let value = Some(value.as_bytes());
        batch.push(&NewRecord { timestamp: *timestamp, key: None, value, headers: &[] });
    }
    let stamp = ProducerStamp { producer_id: -1, producer_epoch: -1, base_sequence: -1, transactional: false };
    let data = PartitionProduceData::default()
        .with_index(to.partition)
        .with_records(Some(batch.finish(stamp, Compression::None)));
    let topic = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_string(to.topic.to_string())))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![topic]);
    let mut cluster = Cluster::new(vec![broker().address.clone()], Dial::default()).making_topics();
    let appended = cluster.persist(PATIENCE, |cluster| {
        let leader = cluster.leader(&to.topic, to.partition)?;
        let connection = cluster.connection(leader)?;
        let answer = connection.call(&request)?;
        connection.refused::<ProduceRequest>(answer.responses[0].partition_responses[0].error_code, None)
    });
    appended.unwrap();
}

fn consumer(topic: &str, options: ConsumerOptions) -> Consumer {
    Consumer::new(vec![broker().address.clone()], Dial::default(), vec![topic.to_owned()], options, || {}).unwrap()
}

/// Reads until there are as many records: offsets and values by partition.
fn read(consumer: &Consumer, count: usize) -> BTreeMap<i32, Vec<(i64, String)>> {
    let mut read: BTreeMap<i32, Vec<(i64, String)>> = BTreeMap::new();
    let mut unpacked = Vec::new();
    while read.values().map(Vec::len).sum::<usize>() < count {
        let event = consumer.wait(PATIENCE).unwrap().expect("records are missing");
        let Event::Fetched(mut fetched) = event else { continue };
        let of_partition = read.entry(fetched.partition.partition).or_default();
        let mut each = |record: perennial_kafka::records::Record<'_>| {
            of_partition.push((record.offset, String::from_utf8(record.value.unwrap().to_vec()).unwrap()));
        };
        while fetched.read_batch(&mut unpacked, &mut each).unwrap() {}
    }
    read
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn all_partitions_are_read_from_where_they_begin() {
    let topic = "read";
    for number in 0..4 {
        append(&partition(topic, number), &[(10, "a"), (20, "b"), (30, "c")]);
        append(&partition(topic, number), &[(40, "d")]);
    }
    let consumer = consumer(topic, ConsumerOptions::default());
    let Some(Event::Partitions(found)) = consumer.wait(PATIENCE).unwrap() else { panic!("no partitions") };
    assert_eq!(found, [0, 1, 2, 3].map(|number| partition(topic, number)));

    let starts = [Start::Earliest, Start::At(Position::new(1)), Start::Timestamp(25), Start::Latest];
    consumer.assign(found.into_iter().zip(starts));
    let records = read(&consumer, 4 + 3 + 2);
    let of = |records: &[(i64, &str)]| records.iter().map(|(offset, value)| (*offset, value.to_string())).collect();
    let expected: [Vec<(i64, String)>; 3] =
        [of(&[(0, "a"), (1, "b"), (2, "c"), (3, "d")]), of(&[(1, "b"), (2, "c"), (3, "d")]), of(&[(2, "c"), (3, "d")])];
    assert_eq!([&records[&0], &records[&1], &records[&2]], [&expected[0], &expected[1], &expected[2]]);

    append(&partition(topic, 3), &[(50, "later")]);
    assert_eq!(read(&consumer, 1)[&3], [(4, "later".to_owned())]);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_group_remembers_offsets_without_members() {
    let (topic, group) = ("grouped", Some("readers".to_owned()));
    append(&partition(topic, 0), &[(0, "done"), (0, "next")]);
    let options = ConsumerOptions { group, reset: Reset::Earliest, ..ConsumerOptions::default() };
    let first = consumer(topic, options.clone());
    first.assign([(partition(topic, 0), Start::Committed)]);
    assert_eq!(read(&first, 2)[&0].len(), 2, "without a committed offset, the oldest record is the first");
    first.commit(BTreeMap::from([(partition(topic, 0), 1)]));

    // The commit is on its way for a while.
    let deadline = std::time::Instant::now() + PATIENCE;
    loop {
        let second = consumer(topic, options.clone());
        second.assign([(partition(topic, 0), Start::Committed)]);
        let records = read(&second, 1);
        if records[&0] == [(1, "next".to_owned())] {
            break;
        }
        assert!(std::time::Instant::now() < deadline, "{records:?}");
    }
}

/// Records that were deleted before somebody read them are not skipped in silence.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_missing_offset_ends_the_consumer() {
    let topic = "missing";
    append(&partition(topic, 0), &[(0, "only")]);
    let consumer = consumer(topic, ConsumerOptions::default());
    consumer.assign([(partition(topic, 0), Start::At(Position::new(1000)))]);
    let error = loop {
        match consumer.wait(PATIENCE) {
            Ok(event) => assert!(event.is_some(), "nothing happened"),
            Err(error) => break error,
        }
    };
    let text = "the partition missing-0 was read up to the offset 1000, and its log does not have these records \
         (it ends at offset 1)";
    assert!(matches!(error, Error::GiveUp(Failure::Gap(_))) && error.to_string().starts_with(text), "{error}");
}

/// Transactions in one partition: committed, aborted, committed, open. The last one hides what comes after it, too.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn aborted_and_open_transactions_are_left_out() {
    let (topic, to) = ("transactions", partition("transactions", 0));
    let cluster = || Cluster::new(vec![broker().address.clone()], Dial::default());
    append(&to, &[(0, "plain")]);
    let prepare = |id: &str, value: &str| {
        let producer = Producer::start(cluster(), ProducerOptions::default()).unwrap();
        producer.begin(id).wait(PATIENCE).unwrap();
        let record = NewRecord { timestamp: 0, key: None, value: Some(value.as_bytes()), headers: &[] };
        while let Err(error) = producer.send(topic, Some(0), &record) {
            assert!(matches!(error, SendError::Full), "{error:?}");
            std::thread::sleep(Duration::from_millis(1));
        }
        producer.flush().wait(PATIENCE).unwrap().unwrap()
    };
    prepare("read-1", "first").commit(&mut cluster(), PATIENCE).unwrap();
    prepare("read-2", "aborted").abort(&mut cluster(), PATIENCE).unwrap();
    prepare("read-3", "second").commit(&mut cluster(), PATIENCE).unwrap();
    let open = prepare("read-4", "third");
    append(&to, &[(0, "hidden")]);

    let values = |read: BTreeMap<i32, Vec<(i64, String)>>| -> Vec<String> {
        read.into_values().flatten().map(|(_, value)| value).collect()
    };
    let all = consumer(topic, ConsumerOptions { read_committed: false, ..ConsumerOptions::default() });
    all.assign([(to.clone(), Start::Earliest)]);
    assert_eq!(values(read(&all, 6)), ["plain", "first", "aborted", "second", "third", "hidden"]);

    let committed = consumer(topic, ConsumerOptions::default());
    committed.assign([(to, Start::Earliest)]);
    assert_eq!(values(read(&committed, 3)), ["plain", "first", "second"]);
    open.commit(&mut cluster(), PATIENCE).unwrap();
    assert_eq!(values(read(&committed, 2)), ["third", "hidden"]);
}
