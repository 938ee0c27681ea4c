//! Random sequences of records, watermarks and barriers through local and remote channels, with consumers that align barriers.

#![expect(clippy::indexing_slicing, clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use perennial_exchange::{
    ChannelKey, Cork, Credit, CreditReturn, Element, EventTime, Gate, LocalChannel, Network, OutChannel, Payload, Peer,
    Room, Route, Writer, WriterControl, WriterSettings,
};
use perennial_test_seeds::seeded;
use perennial_types::{JobId, MaxParallelism, Record};
use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};

use crate::barriers::barrier;
use crate::exchange::{certificate, network_with};

const PRODUCERS: usize = 3;
const CREDIT: u32 = 4;

/// The consumer, a sequence number, and padding.
type Row = (u32, i64, String);

#[derive(Debug, Clone, Copy)]
enum Step {
    Records { count: u32, stride: u32, bytes: usize },
    Watermark,
    Idle,
    Barrier,
    Flush,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    Record(i64),
    Time(EventTime),
    Barrier(u64),
    End,
}

/// Appends to the history of a channel. Times with nothing between them may be merged.
fn note(history: &mut Vec<Seen>, seen: Seen) {
    // The frame for all channels repeats a held watermark where it has preceded records. The valve ignores that.
    let last_control = history.iter().rfind(|earlier| !matches!(earlier, Seen::Record(_)));
    if matches!(seen, Seen::Time(EventTime::Watermark(_))) && last_control == Some(&seen) {
        return;
    }
    while let (Seen::Time(new), Some(Seen::Time(last))) = (seen, history.last())
        && (new != EventTime::Idle || *last == EventTime::Idle)
    {
        history.pop();
    }
    history.push(seen);
}

struct Producer {
    writer: Writer<Row>,
    room: Arc<Room>,
    steps: VecDeque<Step>,
    sequence: i64,
    barriers: u64,
    has_ended: bool,
    /// By consumer.
    sent: Vec<Vec<Seen>>,
}

impl Producer {
    /// Like a task, it sends barriers under back-pressure too, and records only when all channels are free.
    fn poll(&mut self) {
        let _cork = Cork::begin();
        let is_free = self.writer.drain().unwrap() && self.room.is_free();
        if self.has_ended || (!is_free && matches!(self.steps.front(), Some(Step::Records { .. }))) {
            return;
        }
        self.sequence += 1;
        let seen = match self.steps.pop_front() {
            Some(Step::Records { count, stride, bytes }) => return self.push(count, stride, bytes),
            Some(Step::Flush) => return self.writer.flush().map(drop).unwrap(),
            Some(Step::Watermark) => Seen::Time(EventTime::Watermark(self.sequence)),
            Some(Step::Idle) => Seen::Time(EventTime::Idle),
            Some(Step::Barrier) => {
                self.barriers += 1;
                Seen::Barrier(self.barriers)
            }
            None => Seen::End,
        };
        match seen {
            Seen::Time(time) => self.writer.watermark(time).unwrap(),
            Seen::Barrier(number) => self.writer.barrier(barrier(number)).unwrap(),
            _ => self.writer.finish().and_then(|()| self.writer.end()).unwrap(),
        }
        self.has_ended = seen == Seen::End;
        self.sent.iter_mut().for_each(|history| note(history, seen));
    }

    fn push(&mut self, count: u32, stride: u32, bytes: usize) {
        let rows = (0..count).map(|index| {
            let consumer = (1 + index * stride) % self.sent.len() as u32;
            self.sequence += 1;
            note(&mut self.sent[consumer as usize], Seen::Record(self.sequence));
            (consumer, self.sequence, "x".repeat(bytes))
        });
        self.writer.push(&mut rows.collect()).unwrap();
    }
}

struct Consumer {
    gate: Arc<Gate>,
    blocked: usize,
    ended: usize,
    received: [Vec<Seen>; PRODUCERS],
}

impl Consumer {
    fn poll(&mut self) -> bool {
        assert_eq!(self.gate.failure(), None);
        let Some((channel, element)) = self.gate.take() else { return false };
        let history = &mut self.received[channel];
        match element {
            Element::Data(payload) => {
                let mut rows = Vec::new();
                match payload {
                    Payload::Local(batch) => rows = *batch.downcast().unwrap(),
                    Payload::Remote { bytes, count } => Row::decode_batch(&bytes, count, &mut rows).unwrap(),
                }
                history.extend(rows.iter().map(|row| Seen::Record(row.1)));
                self.gate.worked_off(channel, None);
            }
            Element::Watermark(time) => note(history, Seen::Time(time)),
            Element::Barrier(barrier) => {
                history.push(Seen::Barrier(barrier.checkpoint.0));
                self.gate.block(channel);
                self.blocked += 1;
            }
            Element::EndOfData => history.push(Seen::End),
            Element::End => self.ended += 1,
        }
        if self.blocked + self.ended == PRODUCERS {
            self.gate.unblock_all();
            self.blocked = 0;
        }
        true
    }
}

/// The producers run on the first executor, and the consumers on all in turn.
fn channel(executors: &[(Network, Peer)], key: ChannelKey, gate: &Arc<Gate>, room: &Arc<Room>) -> OutChannel {
    let index = key.producer.0 as usize;
    let executor = key.consumer.0 as usize % executors.len();
    if executor == 0 {
        let channel = Arc::new(LocalChannel::new(Credit::new(CREDIT, Arc::clone(room))));
        gate.connect(index, Arc::clone(&channel) as Arc<dyn CreditReturn>);
        return OutChannel::Local { gate: Arc::clone(gate), index, channel };
    }
    let (network, peer) = &executors[executor];
    let sender = executors[0].0.open(peer, &key, Arc::clone(room)).unwrap();
    network.register_input(key, Arc::clone(gate), index);
    OutChannel::Remote(sender)
}

fn run(executors: &[(Network, Peer)], scripts: Vec<Vec<Step>>, width: usize, interval: Duration) {
    static EDGES: AtomicU32 = AtomicU32::new(0);
    let edge = EDGES.fetch_add(1, Ordering::Relaxed);
    let consumer =
        |_| Consumer { gate: Arc::new(Gate::new(PRODUCERS)), blocked: 0, ended: 0, received: Default::default() };
    let mut consumers: Vec<_> = (0..width).map(consumer).collect();
    let producers = (0..).zip(scripts).map(|(producer, steps)| {
        let room = Arc::new(Room::new(Arc::default()));
        let key = |consumer| ChannelKey { edge, producer: (producer, 0), consumer: (consumer, 0) };
        let channels = (0..).zip(&consumers).map(|(index, to)| channel(executors, key(index), &to.gate, &room));
        let route = Route::Custom(Box::new(|row: &Row, _| row.0));
        let settings = WriterSettings { segment_bytes: 200, credit: CREDIT };
        let writer = Writer::new(channels.collect(), route, MaxParallelism::default_for(1), settings, Arc::default());
        let writer = writer.with_gate_channels(PRODUCERS).with_watermark_interval(interval);
        Producer {
            writer,
            room,
            steps: steps.into(),
            sequence: 0,
            barriers: 0,
            has_ended: false,
            sent: vec![Vec::new(); width],
        }
    });
    let mut producers: Vec<_> = producers.collect();
    let deadline = Instant::now() + Duration::from_secs(60);
    while consumers.iter().any(|consumer| consumer.ended < PRODUCERS) {
        assert!(Instant::now() < deadline, "deadlock");
        producers.iter_mut().for_each(Producer::poll);
        let cork = Cork::begin();
        let taken: usize = consumers.iter_mut().map(|consumer| usize::from(consumer.poll())).sum();
        drop(cork);
        if taken == 0 {
            std::thread::sleep(Duration::from_micros(50));
        }
    }
    for (from, producer) in producers.iter().enumerate() {
        for (to, consumer) in consumers.iter().enumerate() {
            assert_eq!(consumer.received[from], producer.sent[to], "from {from} to {to}");
        }
    }
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn each_channel_delivers_what_was_written_in_order() {
    let records = |(count, stride, bytes)| Step::Records { count, stride, bytes };
    let step = prop_oneof![
        30 => (1..40u32, 0..4u32, 0..40usize).prop_map(records),
        // Several credits each, or more than a channel's share.
        15 => (1..6u32, 0..4u32, 200..4000usize).prop_map(records),
        // Two of these exceed the reserve, and some do so alone.
        1 => (1..3u32, 0..3u32, (3usize << 20)..(5 << 20)).prop_map(records),
        35 => Just(Step::Watermark),
        5 => Just(Step::Idle),
        10 => Just(Step::Barrier),
        10 => Just(Step::Flush),
    ];
    let scripts = prop::collection::vec(prop::collection::vec(step, 0..50), PRODUCERS);
    let cases = (scripts, prop::sample::select(&[2, 9, 30]), prop::sample::select(&[0, 2, 1000]));
    for (offset, members) in (0..).zip([None, Some(certificate())]) {
        let job = JobId::random();
        let executors = ["a", "b", "c"].map(|name| network_with(job, name, CREDIT, members.clone()));
        let mut config = ProptestConfig { max_shrink_time: 10_000, ..seeded(40) };
        // The run with TLS gets other cases.
        if let RngSeed::Fixed(seed) = &mut config.rng_seed {
            *seed = seed.wrapping_add(offset);
        }
        let result = TestRunner::new(config).run(&cases, |(scripts, width, interval_ms)| {
            run(&executors, scripts, width, Duration::from_millis(interval_ms));
            Ok(())
        });
        result.unwrap();
    }
}
