//! The producer beside a real broker.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use perennial_kafka::connection::Dial;
use perennial_kafka::producer::{
    EndError, FlushError, NotePlace, Producer, ProducerOptions, SendError, await_commits, fence, notes,
    open_transactions, partition_of,
};
use perennial_kafka::records::{Compression, NewRecord};
use perennial_kafka::{Cluster, Consumer, ConsumerOptions, Event, Start};
use perennial_test_servers::kafka::{Broker, broker};

const PATIENCE: Duration = Duration::from_secs(60);

fn cluster(broker: &Broker) -> Cluster {
    Cluster::new(vec![broker.address.clone()], Dial::default())
}

fn write(producer: &Producer, topic: &str, values: &[&str]) {
    for value in values {
        let record = NewRecord { timestamp: 1, value: Some(value.as_bytes()), ..NewRecord::default() };
        while let Err(error) = producer.send(topic, None, &record) {
            assert!(matches!(error, SendError::Full), "{error:?}");
            producer.wait_for_room(Duration::from_millis(1));
        }
    }
}

/// Reads committed records until there are as many: keys and values, by partition in their order.
fn committed(broker: &Broker, topic: &str, count: usize) -> BTreeMap<i32, Vec<(Option<String>, String)>> {
    let topics = vec![topic.to_owned()];
    let options = ConsumerOptions { read_committed: true, ..ConsumerOptions::default() };
    let consumer = Consumer::new(vec![broker.address.clone()], Dial::default(), topics, options, || {});
    let (consumer, mut unpacked) = (consumer.unwrap(), Vec::new());
    let mut read = BTreeMap::<i32, Vec<_>>::new();
    while read.values().map(Vec::len).sum::<usize>() < count {
        match consumer.wait(PATIENCE).unwrap().expect("records are missing") {
            Event::Partitions(partitions) => {
                consumer.assign(partitions.into_iter().map(|partition| (partition, Start::Earliest)));
            }
            Event::NewTopic(_) => {}
            Event::Fetched(mut fetched) => {
                let records = read.entry(fetched.partition.partition).or_default();
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
                let mut each = |record: perennial_kafka::records::Record<'_>| {
                    records.push((record.key.map(text), text(record.value.unwrap())));
                };
                while fetched.read_batch(&mut unpacked, &mut each).unwrap() {}
            }
        }
    }
    read
}

/// A broker checks the records of compressed batches, and refuses what it cannot read.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn each_compression_is_accepted() {
    for compression in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
    {
        let topic = format!("written-{compression}");
        let options = ProducerOptions { compression, ..ProducerOptions::default() };
        let producer = Producer::start(cluster(broker()), options).unwrap();
        for number in 0..5000 {
            let (key, value) = (format!("key {}", number % 50), number.to_string());
            let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
            let record = NewRecord { timestamp: number, key, value, headers: &[("from", Some(b"a test"))] };
            while let Err(error) = producer.send(&topic, None, &record) {
                assert!(matches!(error, SendError::Full), "{error:?}");
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        assert_eq!(producer.flush().wait(PATIENCE).unwrap(), None);
        let read = committed(broker(), &topic, 5000);
        for (partition, records) in &read {
            let numbers: Vec<u32> = records.iter().map(|(_, value)| value.parse().unwrap()).collect();
            assert!(numbers.is_sorted(), "partition {partition}");
            let keys = records.iter().filter_map(|(key, _)| key.as_ref());
            assert!(keys.into_iter().all(|key| partition_of(key.as_bytes(), 4) as i32 == *partition));
        }
        assert_eq!(read.values().map(Vec::len).sum::<usize>(), 5000);
    }
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_gate_that_refuses_a_request_outlasts_the_earlier_ones() {
    let producer = Producer::start(cluster(broker()), ProducerOptions::default()).unwrap();
    // A new topic may refuse its first requests.
    write(&producer, "gated", &["0"]);
    producer.flush().wait(PATIENCE).unwrap();
    let ((entered, sockets), (permit, permits)) = (mpsc::channel(), mpsc::channel());
    let permits = Mutex::new(permits);
    producer.set_gate(move |socket| {
        entered.send(Arc::clone(socket)).unwrap();
        permits.lock().unwrap().recv().map_err(std::io::Error::other)
    });
    write(&producer, "gated", &["1"]);
    let socket = sockets.recv_timeout(PATIENCE).unwrap();
    write(&producer, "gated", &["2"]);
    // The second request should be queued before the first is sent. Nothing shows that, and the assertions hold either way.
    std::thread::sleep(Duration::from_millis(300));
    permit.send(()).unwrap();
    drop(permit);
    producer.flush().wait(PATIENCE).unwrap_err();
    drop(producer);
    // The channel closes with the gate.
    while sockets.recv_timeout(PATIENCE).is_ok() {}
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert_eq!(socket.peek(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock), "a response is unread");
}

/// What a checkpoint has is enough for another process, also when the broker was killed in between.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_prepared_transaction_outlives_its_producer_and_the_broker() {
    let broker = Broker::start();
    let prepare = |id: &str, value: &str| {
        let producer = Producer::start(cluster(&broker), ProducerOptions::default()).unwrap();
        let _nothing = producer.begin(id);
        write(&producer, "exactly-once", &[value]);
        producer.flush().wait(PATIENCE).unwrap().unwrap()
    };
    let (kept, aborted, lost) = (prepare("kept", "1"), prepare("aborted", "2"), prepare("lost", "3"));
    aborted.abort(&mut cluster(&broker), PATIENCE).unwrap();
    fence(&mut cluster(&broker), "lost", PATIENCE).unwrap();

    broker.crash_and_restart();
    for _ in 0..2 {
        kept.commit(&mut cluster(&broker), PATIENCE).unwrap();
        aborted.abort(&mut cluster(&broker), PATIENCE).unwrap();
        let error = lost.commit(&mut cluster(&broker), PATIENCE).unwrap_err();
        assert!(matches!(error, EndError::Lost { .. }), "{error:?}");
    }
    prepare("kept", "4").commit(&mut cluster(&broker), PATIENCE).unwrap();
    let mut read: Vec<_> =
        committed(&broker, "exactly-once", 2).into_values().flatten().map(|(_, value)| value).collect();
    read.sort();
    assert_eq!(read, ["1", "4"]);
}

/// Batches of the usual size are too large for the topic. Kafka's own clients divide them, too.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_topic_gets_batches_as_small_as_it_wants() {
    const COUNT: usize = 40_000;
    broker().make_topic("small-batches", 20_000);
    for compression in [Compression::None, Compression::Lz4] {
        let options = ProducerOptions { compression, ..ProducerOptions::default() };
        let producer = Producer::start(cluster(broker()), options).unwrap();
        let _nothing = producer.begin(&format!("small-batches-{compression}"));
        let values: Vec<_> = (0..COUNT).map(|number| format!("{compression} {number:012}")).collect();
        write(&producer, "small-batches", &values.iter().map(String::as_str).collect::<Vec<_>>());
        let prepared = producer.flush().wait(PATIENCE).unwrap().unwrap();
        prepared.commit(&mut cluster(broker()), PATIENCE).unwrap();
    }
    for (partition, records) in committed(broker(), "small-batches", 2 * COUNT) {
        for compression in [Compression::None, Compression::Lz4] {
            let of = format!("{compression} ");
            let numbers = records.iter().filter_map(|(_, value)| value.strip_prefix(&of));
            assert!(numbers.is_sorted_by(|one, next| one < next), "partition {partition}");
        }
    }

    let producer = Producer::start(cluster(broker()), ProducerOptions::default()).unwrap();
    let (key, value) = (Some(&b"the large one"[..]), Some(&[0; 30_000][..]));
    while producer.send("small-batches", None, &NewRecord { key, value, ..NewRecord::default() }).is_err() {
        std::thread::sleep(Duration::from_millis(1));
    }
    let FlushError::Failed(error) = producer.flush().wait(PATIENCE).unwrap_err() else { panic!("another failure") };
    assert!(error.is_lasting());
    let text = error.to_string();
    for part in ["30", "small-batches", "`max.message.bytes` (20000 bytes)", "the large one"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn transactions_that_may_not_be_open_for_so_long_are_refused_for_good() {
    let options = ProducerOptions { transaction_timeout: Duration::from_secs(3600), ..ProducerOptions::default() };
    let producer = Producer::start(cluster(broker()), options).unwrap();
    let _nothing = producer.begin("long");
    write(&producer, "long", &["1"]);
    let FlushError::Failed(error) = producer.flush().wait(PATIENCE).unwrap_err() else { panic!("another failure") };
    assert!(error.is_lasting());
    let text = error.to_string();
    assert!(text.contains("`transaction.timeout.ms` is 3600000") && text.contains("900000"), "{text}");
}

/// Kafka keeps a note with the records, or not at all.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_note_belongs_to_its_transaction() {
    let mut cluster = cluster(broker());
    let place = |partition| NotePlace { group: "notes".to_owned(), topic: "noted".to_owned(), partition };
    let prepare = |id: &str| {
        let producer = Producer::start(self::cluster(broker()), ProducerOptions::default()).unwrap();
        let _nothing = producer.begin(id);
        write(&producer, "noted", &["1"]);
        producer.flush().wait(PATIENCE).unwrap().unwrap()
    };
    for (id, partition) in [("noted-0", 0), ("noted-1", 1)] {
        prepare(id).note(&mut cluster, PATIENCE, &place(partition), "never seen").unwrap();
        let next = prepare(id);
        next.note(&mut cluster, PATIENCE, &place(partition), id).unwrap();
        next.commit(&mut cluster, PATIENCE).unwrap();
    }
    prepare("noted-2").note(&mut cluster, PATIENCE, &place(1), "open").unwrap();
    let expect = [(0, "noted-0".to_owned()), (1, "noted-1".to_owned())].into();
    await_commits(&mut cluster, PATIENCE, |name| name.starts_with("noted-")).unwrap();
    assert_eq!(notes(&mut cluster, PATIENCE, "notes", "noted", 4).unwrap(), expect);
}

/// The coordinator of the group hears of a commit a little later than the producer.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn the_note_of_the_last_commit_is_read() {
    let mut cluster = cluster(broker());
    let place = NotePlace { group: "last".to_owned(), topic: "last".to_owned(), partition: 0 };
    let producer = Producer::start(self::cluster(broker()), ProducerOptions::default()).unwrap();
    for round in (0..30).map(|round| format!("last-{round}")) {
        let _nothing = producer.begin(&round);
        write(&producer, "last", &["1"]);
        let prepared = producer.flush().wait(PATIENCE).unwrap().unwrap();
        prepared.note(&mut cluster, PATIENCE, &place, &round).unwrap();
        prepared.commit(&mut cluster, PATIENCE).unwrap();
        await_commits(&mut cluster, PATIENCE, |name| name == round).unwrap();
        assert_eq!(notes(&mut cluster, PATIENCE, "last", "last", 1).unwrap(), [(0, round)].into());
    }
}

/// Administrators may lower `transaction.version` while transactions are open.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_lower_transaction_version_keeps_no_transaction_open() {
    let broker = Broker::start();
    let (mut before, place) =
        (cluster(&broker), NotePlace { group: "lowered".to_owned(), topic: "lowered".to_owned(), partition: 0 });
    let producer = Producer::start(cluster(&broker), ProducerOptions::default()).unwrap();
    let prepare = |id: &str, value: &str| {
        let _nothing = producer.begin(id);
        write(&producer, "lowered", &[value]);
        producer.flush().wait(PATIENCE).unwrap().unwrap()
    };
    prepare("first", "1").commit(&mut before, PATIENCE).unwrap();
    let (kept, _left, aborted) = (prepare("kept", "2"), prepare("left", "3"), prepare("aborted", "4"));
    broker.tool("FeatureCommand", &["downgrade", "--feature", "transaction.version=0"]);
    kept.note(&mut before, PATIENCE, &place, "2").unwrap();
    kept.commit(&mut before, PATIENCE).unwrap();
    kept.commit(&mut before, PATIENCE).unwrap();
    aborted.abort(&mut before, PATIENCE).unwrap();
    fence(&mut before, "left", PATIENCE).unwrap();
    // Kafka refuses to begin a transaction under a name that it has seen with the higher version.
    prepare("new", "5").commit(&mut before, PATIENCE).unwrap();
    assert_eq!(open_transactions(&mut before, PATIENCE, |_| true).unwrap(), [] as [&str; 0]);
    let read = committed(&broker, "lowered", 3).into_values().flatten().map(|(_, value)| value);
    assert_eq!(read.collect::<std::collections::BTreeSet<_>>(), ["1", "2", "5"].map(str::to_owned).into());
}
