//! Brokers that hang, and clusters that change while a client runs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use perennial_kafka::connection::Dial;
use perennial_kafka::producer::{FlushError, Producer, ProducerOptions, SendError};
use perennial_kafka::records::NewRecord;
use perennial_kafka::{Consumer, ConsumerOptions, Event, Start};

use super::fake::Fake;

/// Less than `request.timeout.ms`.
const PATIENCE: Duration = Duration::from_secs(20);

fn send(producer: &Producer, partition: Option<u32>, key: Option<&[u8]>) {
    let record = NewRecord { timestamp: 1, key, value: Some(&[7; 100]), ..NewRecord::default() };
    while let Err(error) = producer.send("out", partition, &record) {
        assert!(matches!(error, SendError::Full), "{error:?}");
        producer.wait_for_room(Duration::from_millis(10));
    }
}

fn wait_for(what: impl Fn() -> bool) {
    let started = Instant::now();
    while !what() {
        assert!(started.elapsed() < PATIENCE);
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn a_broker_that_hangs_holds_up_no_records_for_others() {
    const COUNT: i64 = 20_000;
    let fake = Fake::with_brokers(3);
    let producer = Producer::start(fake.cluster_by(Dial::default()), ProducerOptions::default()).unwrap();
    (0..3).for_each(|partition| send(&producer, Some(partition), None));
    wait_for(|| (0..3).all(|partition| fake.count(partition) == 1));
    fake.hang(0);
    for _ in 1..COUNT {
        (0..3).for_each(|partition| send(&producer, Some(partition), None));
    }
    wait_for(|| fake.count(1) == COUNT && fake.count(2) == COUNT);
    assert_eq!(fake.count(0), 1);
}

#[test]
fn a_flush_that_waits_for_a_broker_holds_up_no_records_for_others() {
    let fake = Fake::with_brokers(3);
    let producer = Producer::start(fake.cluster_by(Dial::default()), ProducerOptions::default()).unwrap();
    let (wake, woken) = std::sync::mpsc::channel();
    send(&producer, Some(0), None);
    let flush = producer.flush_and_wake(move || _ = wake.send(()));
    woken.recv_timeout(PATIENCE).unwrap();
    flush.wait(Duration::ZERO).unwrap();

    fake.hang(0);
    send(&producer, Some(0), None);
    let flush = producer.flush();
    (1..3).for_each(|partition| send(&producer, Some(partition), None));
    wait_for(|| fake.count(1) == 1 && fake.count(2) == 1);
    assert!(matches!(flush.wait(Duration::ZERO), Err(FlushError::Timeout)));
}

/// Who tells a group how far it is does not wait for it.
#[test]
fn a_group_that_gives_no_answer_holds_up_no_reading() {
    let fake = Fake::with_brokers(2);
    fake.hang_commits();
    let producer = Producer::start(fake.cluster_by(Dial::default()), ProducerOptions::default()).unwrap();
    let options = ConsumerOptions { group: Some("readers".to_owned()), ..ConsumerOptions::default() };
    let consumer = Consumer::new(fake.addresses(), Dial::default(), vec!["out".to_owned()], options, || {}).unwrap();
    let started = Instant::now();
    for _ in 0..200 {
        send(&producer, Some(1), None);
        loop {
            match consumer.wait(PATIENCE).unwrap().expect("a record is missing") {
                Event::Partitions(partitions) => {
                    consumer.assign(partitions.into_iter().map(|partition| (partition, Start::Earliest)));
                }
                Event::Fetched(fetched) if fetched.bytes() > 0 => {
                    consumer.commit([(fetched.partition.clone(), fetched.position().offset)].into());
                    break;
                }
                _ => {}
            }
        }
    }
    assert!(started.elapsed() < PATIENCE);
}

/// Records without a key go where they can be written, so that they do not fill the memory.
#[test]
fn records_without_a_key_avoid_a_broker_that_hangs() {
    const COUNT: usize = 20_000;
    let fake = Fake::with_brokers(3);
    fake.hang(0);
    let options = ProducerOptions { buffer_bytes: 600_000, batch_bytes: 20_000, ..ProducerOptions::default() };
    let producer = Producer::start(fake.cluster_by(Dial::default()), options).unwrap();
    (0..COUNT).for_each(|_| send(&producer, None, None));
    wait_for(|| fake.count(1) + fake.count(2) > COUNT as i64 * 9 / 10);
}

#[test]
fn partitions_that_are_added_get_their_keys() {
    let fake = Fake::with_brokers(2);
    let options = ProducerOptions { metadata_age: Duration::from_millis(50), ..ProducerOptions::default() };
    let producer = Producer::start(fake.cluster(), options).unwrap();
    send(&producer, None, Some(b"key"));
    fake.add_partitions(4);
    let keys: Vec<_> = (0..100_u32).map(u32::to_be_bytes).collect();
    wait_for(|| {
        keys.iter().for_each(|key| send(&producer, None, Some(key)));
        (0..4).all(|partition| fake.count(partition) > 0)
    });
}

/// Somebody on the way may have dropped it without a word.
#[test]
fn a_connection_that_was_idle_for_long_is_replaced() {
    let fake = Fake::with_brokers(1);
    let connections = |idle_max, pause| {
        let mut cluster = fake.cluster_by(Dial { idle_max, ..Dial::default() });
        let ask = |_| {
            cluster.partitions("out").unwrap();
            std::thread::sleep(pause);
            fake.last_connection()
        };
        (0..3).map(ask).collect::<BTreeSet<_>>().len()
    };
    assert_eq!(connections(Duration::from_millis(1), Duration::from_millis(2)), 3);
    assert_eq!(connections(PATIENCE, Duration::ZERO), 1);
}
