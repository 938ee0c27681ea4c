//! How many records two brokers get while the process of a third one is stopped.
//!
//! Each kind of sink has a job and a topic of its own, and all run at once. Partitions have one replica: with more, Kafka itself holds up
//! all of them until it has dropped the stopped broker from the replicas that are in sync.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use perennial::prelude::*;
use perennial::testing::TestJob;
use perennial_connectors::prelude::*;
use perennial_kafka::consumer::find_positions;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Start, TopicPartition};
use perennial_tests::{KafkaBroker, Report, wait_for};
use rustix::process::Signal;

use crate::topic::{self, PATIENCE, partitions, value};

/// From the first records to the stretch in which all brokers work, and the length of that stretch.
const WARM_UP: Duration = Duration::from_secs(5);
const QUIET: Duration = Duration::from_secs(10);

const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// The least share of their rate that the other brokers keep.
const SHARE_MIN: f64 = 0.9;

#[derive(Args)]
pub(crate) struct Options {
    /// Records per second of each job. With keys, those for the stopped broker have to fit into `buffer.memory`.
    #[arg(long, default_value_t = 10_000)]
    rate: u32,
    /// Seconds for which the broker is stopped.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
}

/// How a job writes.
struct Kind {
    what: &'static str,
    topic: &'static str,
    has_keys: bool,
    /// `None` in a job without checkpoints.
    guarantee: Option<DeliveryGuarantee>,
}

const AT_LEAST_ONCE: Option<DeliveryGuarantee> = Some(DeliveryGuarantee::AtLeastOnce);
const EXACTLY_ONCE: Option<DeliveryGuarantee> = Some(DeliveryGuarantee::ExactlyOnce);

const KINDS: [Kind; 5] = [
    Kind { what: "no checkpoints, with keys", topic: "keys", has_keys: true, guarantee: None },
    Kind { what: "no checkpoints, without keys", topic: "plain", has_keys: false, guarantee: None },
    Kind { what: "at least once, with keys", topic: "safe-keys", has_keys: true, guarantee: AT_LEAST_ONCE },
    Kind { what: "at least once, without keys", topic: "safe-plain", has_keys: false, guarantee: AT_LEAST_ONCE },
    Kind { what: "exactly once, with keys", topic: "exact", has_keys: true, guarantee: EXACTLY_ONCE },
];

pub(crate) fn run(options: &Options) -> Result<Report> {
    let dir = tempfile::tempdir()?;
    let first = KafkaBroker::start(&dir.path().join("first"))?;
    let (_second, third) = (first.add(&dir.path().join("second"))?, first.add(&dir.path().join("third"))?);
    let settings = Settings::new([("bootstrap.servers", first.address()), ("isolation.level", "read_uncommitted")])?;
    let mut cluster = topic::cluster(&settings).making_topics();
    wait_for("three brokers", PATIENCE, || {
        cluster.forget();
        ensure!(cluster.brokers()?.len() == 3, "some are missing");
        Ok(())
    })?;
    let mut others = Vec::new();
    for partition in KINDS.iter().flat_map(|kind| partitions(kind.topic)) {
        let leader = cluster.persist(PATIENCE, |cluster| cluster.leader(&partition.topic, partition.partition))?;
        if !third.address().ends_with(&format!(":{}", leader.0)) {
            others.push((partition, Start::Latest));
        }
    }
    let mut ends = Ends { cluster, settings, partitions: others };
    let jobs = KINDS.iter().map(|kind| start(kind, first.address(), options.rate)).collect::<Result<Vec<_>>>()?;
    wait_for("the first records", PATIENCE, || {
        ensure!(ends.by_topic()?.iter().all(|count| *count > 0), "a topic has none");
        Ok(())
    })?;
    sleep(WARM_UP);
    let before = ends.rates(QUIET)?;
    third.signal(Signal::STOP)?;
    let meanwhile = ends.rates(Duration::from_secs(options.seconds));
    third.signal(Signal::CONT)?;

    let mut report = Report::default();
    for ((kind, before), meanwhile) in KINDS.iter().zip(before).zip(meanwhile?) {
        let what = format!("{}: rate of the other brokers", kind.what);
        let seen = format!("{:.0} % ({meanwhile:.0} of {before:.0} records/s)", meanwhile / before * 100.0);
        if kind.guarantee == EXACTLY_ONCE {
            // No transaction can be committed without the stopped broker.
            report.information(what, seen);
        } else {
            report.row(what, format!("≥ {:.0} %", SHARE_MIN * 100.0), seen, meanwhile / before >= SHARE_MIN);
        }
    }
    for (kind, job) in KINDS.iter().zip(jobs) {
        if kind.guarantee.is_some() {
            // Fails if the job has not outlived the hang.
            job.checkpoint()?;
        }
    }
    Ok(report)
}

/// Starts a job that writes numbers at a steady rate.
fn start(kind: &Kind, brokers: &str, rate: u32) -> Result<TestJob> {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    if kind.guarantee.is_some() {
        env.enable_checkpointing(CHECKPOINT_INTERVAL);
    }
    let has_keys = kind.has_keys;
    let sink = KafkaSink::for_records(brokers, kind.topic, move |number: &u64, out: &mut ProducerRecord| {
        out.value().extend_from_slice(&value([*number]));
        if has_keys {
            out.key().extend_from_slice(&number.to_le_bytes());
        }
        Ok(())
    });
    let sink = sink.with_delivery_guarantee(kind.guarantee.unwrap_or(DeliveryGuarantee::AtLeastOnce));
    env.generate(|number| number).rate(rate.into()).sink_to_kafka(sink);
    Ok(TestJob::start(&env)?)
}

/// Asks where the partitions end that the stopped broker does not lead.
struct Ends {
    cluster: Cluster,
    settings: Settings,
    partitions: Vec<(TopicPartition, Start)>,
}

impl Ends {
    /// Records so far, in the order of [`KINDS`].
    fn by_topic(&mut self) -> Result<[i64; KINDS.len()]> {
        let (Self { cluster, settings, partitions }, mut ends) = (self, BTreeMap::new());
        cluster.persist(PATIENCE, |cluster| find_positions(cluster, &settings.consumer, partitions, &mut ends))?;
        let of = |topic: &str| ends.iter().filter(|(at, _)| *at.topic == *topic).map(|(_, end)| end.offset).sum();
        Ok(KINDS.map(|kind| of(kind.topic)))
    }

    /// Records per second in the time from now on, in the same order.
    fn rates(&mut self, time: Duration) -> Result<Vec<f64>> {
        let (before, start) = (self.by_topic()?, Instant::now());
        sleep(time);
        let (after, seconds) = (self.by_topic()?, start.elapsed().as_secs_f64());
        Ok(before.iter().zip(after).map(|(before, after)| (after - before) as f64 / seconds).collect())
    }
}
