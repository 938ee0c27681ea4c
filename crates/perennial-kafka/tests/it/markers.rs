//! A broker that has ended a transaction and left out its marker: Kafka 4 does so when a partition has no leader at that moment.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use perennial_kafka::consumer::find_positions;
use perennial_kafka::producer::{Producer, complete_markers};
use perennial_kafka::records::NewRecord;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Start, TopicPartition};
use perennial_test_servers::kafka::Broker;

const PATIENCE: Duration = Duration::from_secs(60);

/// Takes the last batch off the partition that has records: 78 bytes of a marker.
const LOSE_MARKER: &str = r#"
find "$1"/data/hidden-* -name "*.log" -size +0 -exec truncate -s -78 {} +
find "$1"/data/hidden-* -name "*index" -delete -o -name "*.snapshot" -delete"#;

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn records_without_a_marker_become_visible() {
    let broker = Broker::start();
    let settings =
        Settings::new([("bootstrap.servers", broker.address.as_str()), ("isolation.level", "read_committed")]).unwrap();
    let connect = || Cluster::new(settings.bootstrap.clone(), settings.dial.clone());
    let mut cluster = connect();
    let visible = |cluster: &mut Cluster| {
        let ends = (0..4).map(|partition| (TopicPartition { topic: "hidden".into(), partition }, Start::Latest));
        let (ends, mut found) = (ends.collect::<Vec<_>>(), BTreeMap::new());
        let find = |cluster: &mut Cluster| find_positions(cluster, &settings.consumer, &ends, &mut found);
        cluster.persist(PATIENCE, find).unwrap();
        found.values().map(|end| end.offset).sum::<i64>()
    };
    let producer = Producer::start(connect(), settings.producer.clone()).unwrap();
    let prepare = |id: &str, value: &str| {
        let _before = producer.begin(id);
        // Brokers forget what is old.
        let timestamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
        let record = NewRecord { timestamp, value: Some(value.as_bytes()), ..NewRecord::default() };
        while producer.send("hidden", None, &record).is_err() {
            producer.wait_for_room(Duration::from_millis(10));
        }
        producer.flush().wait(PATIENCE).unwrap().unwrap()
    };
    let committed = prepare("ours-1", "a");
    // The second answer says that the transaction has ended: the first one comes before its markers.
    committed.commit(&mut cluster, PATIENCE).unwrap();
    committed.commit(&mut cluster, PATIENCE).unwrap();
    assert_eq!(visible(&mut cluster), 2, "a record and a marker");

    broker.crash_and_restart_after(LOSE_MARKER);
    assert_eq!(visible(&mut cluster), 0);
    assert!(complete_markers(&mut cluster, "hidden", PATIENCE, |name| name.starts_with("theirs")).unwrap());
    assert_eq!(visible(&mut cluster), 0, "it is not ours");
    assert!(complete_markers(&mut cluster, "hidden", PATIENCE, |name| name.starts_with("ours")).unwrap());
    assert_eq!(visible(&mut cluster), 2);

    let open = prepare("ours-2", "b");
    assert!(complete_markers(&mut cluster, "hidden", PATIENCE, |_| true).unwrap());
    assert_eq!(visible(&mut cluster), 2, "what is open stays open");
    open.commit(&mut cluster, PATIENCE).unwrap();
    while !complete_markers(&mut cluster, "hidden", PATIENCE, |_| true).unwrap() {}
    assert_eq!(visible(&mut cluster), 4);
}
