//! A topic of Kafka.

mod broker;
mod wire;

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial::testing::stepped::{self, Moment};
use perennial_connectors::prelude::*;
use perennial_kafka::Cluster;
use perennial_kafka::connection::Dial;
use perennial_kafka::producer::{complete_markers, fence, open_transactions};
use perennial_test_servers::kafka as real;
use perennial_types::{OperatorId, SnapshotKind};

use self::broker::{Broker, EXPIRATION_MS, TOPIC};
use super::act::Act;
use super::input::Input;
use super::target::Target;
use super::user::User;

/// A broker of this process.
pub(crate) struct FakeKafka {
    broker: Broker,
    /// How many clusters have had the job, all but the last one dead.
    life: Cell<u32>,
}

impl FakeKafka {
    pub(crate) fn new() -> Self {
        Self { broker: Broker::start(), life: Cell::new(0) }
    }

    fn client(&self) -> String {
        format!("life-{}", self.life.get())
    }
}

/// What a job writes to a topic.
fn write(address: &str, topic: &str, client: &str, accepts_loss: bool, numbers: &DataStream<u64>) {
    let sink = KafkaSink::new(address, topic, Text).with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce);
    let sink = sink.with_property("client.id", client).with_property("linger.ms", "0");
    let sink = if accepts_loss { sink.accept_lost_transactions() } else { sink };
    numbers.map(|number| number.to_string()).sink_to_kafka(sink).uid(topic);
}

impl Target for FakeKafka {
    fn write(&self, numbers: &DataStream<u64>, accepts_loss: bool) {
        write(&self.broker.address, TOPIC, &self.client(), accepts_loss, numbers);
    }

    fn committed(&mut self) -> Vec<u64> {
        let values = self.broker.committed().into_iter();
        values.map(|value| String::from_utf8(value).unwrap().parse().unwrap()).collect()
    }

    fn cut_off(&mut self) -> bool {
        self.broker.cut_off(&self.client());
        self.life.set(self.life.get() + 1);
        true
    }

    fn wait(&mut self) {
        // Longer than any transaction may be open, and shorter than Kafka remembers one that has ended.
        self.broker.pass(EXPIRATION_MS / 2);
    }

    fn wait_long(&mut self) {
        self.wait();
        self.broker.pass(EXPIRATION_MS + 1);
    }
}

#[test]
fn a_crash_blocks_no_reader_of_a_broker_that_lists_no_transactions() {
    let mut kafka = FakeKafka { broker: Broker::before_3_0(), life: Cell::new(0) };
    let mut user = User::new(&mut kafka);
    user.act(Act::Start { back: 0, parallelism: 2, changed: false }).unwrap();
    for moment in [Moment::Taken, Moment::Complete] {
        for act in [Act::Write(10), Act::Checkpoint, Act::Write(10), Act::DieInCheckpoint(moment), Act::ComeBack] {
            user.act(act).unwrap();
        }
    }
    user.act(Act::Stop { drain: false }).unwrap();
    drop(user);
    let mut visible = kafka.committed();
    visible.sort_unstable();
    assert_eq!(visible, Vec::from_iter(0..40));
}

#[test]
fn notes_have_no_offset_that_could_lag() {
    let mut kafka = FakeKafka::new();
    super::play(&[Act::Start { back: 0, parallelism: 2, changed: false }, Act::Write(10), Act::Checkpoint], &mut kafka)
        .unwrap();
    assert_eq!(kafka.broker.group_offsets(), [-1].into());
}

/// Longest wait for the real broker.
const PATIENCE: Duration = Duration::from_secs(60);

/// A topic of a real broker, of this sequence's own.
pub(crate) struct Kafka {
    topic: String,
    cluster: Cluster,
}

impl Kafka {
    pub(crate) fn new() -> Self {
        static TOPICS: AtomicU64 = AtomicU64::new(0);
        Self::with_topic(format!("acts-{}", TOPICS.fetch_add(1, Ordering::Relaxed)))
    }

    fn with_topic(topic: String) -> Self {
        let address = real::broker().address.clone();
        let mut cluster = Cluster::new(vec![address], Dial::default()).making_topics();
        cluster.persist(PATIENCE, |cluster| cluster.partitions(&topic)).unwrap();
        Self { topic, cluster }
    }

    /// Whether a transaction is of the sink.
    fn owns(&self) -> impl Fn(&str) -> bool + use<> {
        let operator = format!("-{}-", OperatorId::of_uid(&self.topic));
        move |name| name.contains(&operator)
    }
}

impl Target for Kafka {
    fn write(&self, numbers: &DataStream<u64>, accepts_loss: bool) {
        write(&real::broker().address, &self.topic, "acts", accepts_loss, numbers);
    }

    fn committed(&mut self) -> Vec<u64> {
        // Records are visible a moment after their commit.
        let owns = self.owns();
        while !complete_markers(&mut self.cluster, &self.topic, PATIENCE, &owns).unwrap() {}
        let source = KafkaSource::new(&real::broker().address, [&self.topic], Text).bounded();
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1);
        let numbers = env.read_kafka(source.with_property("isolation.level", "read_committed"));
        numbers.execute_and_collect().unwrap().iter().map(|number| number.parse().unwrap()).collect()
    }

    /// The broker cannot tell the dead from the living, so they stay as they are.
    fn cut_off(&mut self) -> bool {
        false
    }

    /// Does what the broker does with transactions that time out.
    fn wait(&mut self) {
        let owns = self.owns();
        for name in open_transactions(&mut self.cluster, PATIENCE, owns).unwrap() {
            fence(&mut self.cluster, &name, PATIENCE).unwrap();
        }
    }
}

/// The cluster dies between a checkpoint and its commit, and stays down until the broker's own clock has aborted the transactions.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn an_outage_beyond_the_transaction_timeout_loses_and_repeats_no_record() {
    let (dir, input) = (tempfile::tempdir().unwrap(), Input::default());
    let mut kafka = Kafka::with_topic("long-outage".to_owned());
    let (topic, owns) = (kafka.topic.clone(), kafka.owns());
    let job = || {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(2).enable_checkpointing(Duration::from_secs(10));
        env.set_option("execution.checkpointing.min-pause", "1 h");
        env.set_option("execution.checkpointing.dir", &dir.path().display().to_string());
        let sink =
            KafkaSink::new(&real::broker().address, &topic, Text).with_property("transaction.timeout.ms", "20000");
        input.read(&env).map(|number| number.to_string()).sink_to_kafka(sink).uid(&topic);
        env
    };
    let mut run = stepped::start(&job(), None).unwrap();
    assert!(run.write_out());
    run.snapshot(SnapshotKind::Checkpoint, None).unwrap();
    input.add(100);
    assert!(run.write_out());
    run.die_in_snapshot(SnapshotKind::Checkpoint, None, Moment::Complete);
    let remembered = run.remembered();
    std::mem::forget(run);
    let died = Instant::now();
    while !open_transactions(&mut kafka.cluster, PATIENCE, &owns).unwrap().is_empty() {
        assert!(died.elapsed() < PATIENCE, "the transactions do not time out");
        std::thread::sleep(Duration::from_millis(200));
    }
    assert_eq!(kafka.committed(), [0_u64; 0]);

    let mut run = stepped::start(&job(), Some(remembered)).unwrap();
    input.add(50);
    assert!(run.write_out());
    run.snapshot(SnapshotKind::Checkpoint, None).unwrap();
    assert!(run.write_out());
    run.end().unwrap();
    let mut committed = kafka.committed();
    committed.sort_unstable();
    assert_eq!(committed, Vec::from_iter(0..150));
}
