//! Records on their way to the brokers, without any broker.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use kafka_protocol::messages::BrokerId;
use perennial_test_seeds::seeded;
use proptest::prelude::*;

use super::accumulator::{Accumulator, Place, Section, Work};
use super::delivery::{Batch, Delivery, REQUESTS_MAX};
use super::{ProducerOptions, SendError};
use crate::records::NewRecord;

const LINGER: Duration = Duration::from_millis(5);
const AGE: Duration = Duration::from_secs(300);

fn accumulator(options: ProducerOptions) -> Accumulator<&'static str> {
    let mut accumulator = Accumulator::new(ProducerOptions { linger: LINGER, metadata_age: AGE, ..options });
    accumulator.know("topic".into(), 2);
    accumulator
}

fn append(accumulator: &mut Accumulator<&'static str>, partition: u32, bytes: usize, now: Instant) -> bool {
    let record = NewRecord { value: Some(&vec![0; bytes]), ..NewRecord::default() };
    accumulator.topic("topic").unwrap().append(Some(partition), &record, || now).unwrap()
}

/// What the sender is told, in short.
fn next(accumulator: &mut Accumulator<&'static str>, now: Instant) -> String {
    next_beside(accumulator, now, &Delivery::default())
}

/// The same while batches are on their way.
fn next_beside(accumulator: &mut Accumulator<&'static str>, now: Instant, delivery: &Delivery) -> String {
    match accumulator.next(now, delivery) {
        Work::LookUp(topics) => format!("look up {}", topics.join(", ")),
        Work::LookAgain(topics) => format!("look again at {}", topics.join(", ")),
        Work::Send(Section { transactional_id: id, filled: batches, .. }) => {
            let batches = batches.iter().map(|batch| format!(" {}×{}", batch.place.partition, batch.records.count()));
            format!("send{}{}", batches.collect::<String>(), id.map_or(String::new(), |id| format!(" in {id}")))
        }
        Work::End(flush) => format!("end {flush}"),
        Work::Wait(Some(until)) if until < now + AGE => format!("wait {} ms", (until - now).as_millis()),
        Work::Wait(_) => "wait".to_owned(),
        Work::Stop => "stop".to_owned(),
    }
}

#[test]
fn a_batch_is_sent_when_it_has_waited_or_is_full() {
    let now = Instant::now();
    let mut accumulator = accumulator(ProducerOptions { batch_bytes: 300, ..ProducerOptions::default() });
    assert_eq!(next(&mut accumulator, now), "wait");
    assert!(append(&mut accumulator, 0, 50, now), "the thread has to hear of the first record");
    assert!(!append(&mut accumulator, 0, 50, now), "and not of others in the same batch");
    assert_eq!(next(&mut accumulator, now), "wait 5 ms");
    assert!(append(&mut accumulator, 0, 100, now));
    assert_eq!(next(&mut accumulator, now), "send 0×2");
    assert_eq!(next(&mut accumulator, now + LINGER), "send 0×1");
}

#[test]
fn sections_end_in_their_order() {
    let now = Instant::now();
    let mut accumulator = accumulator(ProducerOptions::default());
    accumulator.flush("nothing", Some("a".into()));
    append(&mut accumulator, 0, 1, now);
    accumulator.flush("a", Some("b".into()));
    append(&mut accumulator, 1, 1, now);
    assert_eq!(next(&mut accumulator, now), "end nothing");
    assert_eq!(next(&mut accumulator, now), "send 0×1 in a");
    assert_eq!(next(&mut accumulator, now), "end a");
    assert_eq!(next(&mut accumulator, now), "wait 5 ms");
    accumulator.flush("b", None);
    append(&mut accumulator, 1, 1, now);
    accumulator.close();
    assert_eq!(next(&mut accumulator, now), "send 1×1 in b", "what was flushed is written after the end, too");
    assert_eq!(next(&mut accumulator, now), "end b");
    assert_eq!(next(&mut accumulator, now), "stop");
}

#[test]
fn only_a_transaction_waits_for_the_flush_before_it() {
    let (now, mut delivery) = (Instant::now(), Delivery::default());
    let mut accumulator = accumulator(ProducerOptions::default());
    delivery.push(batch(0, 0, now));
    delivery.replace("topic", |whole| vec![whole; 2]);
    accumulator.flush("first", None);
    append(&mut accumulator, 1, 1, now);
    assert_eq!(next_beside(&mut accumulator, now + LINGER, &delivery), "send 1×1");
    accumulator.flush("second", Some("a".into()));
    append(&mut accumulator, 1, 1, now);
    for _ in 0..2 {
        assert_eq!(next_beside(&mut accumulator, now + LINGER, &delivery), "wait", "a part of the first is missing");
        delivery.acknowledge(&batch(0, 0, now));
    }
    for expected in ["end first", "end second", "send 1×1 in a"] {
        assert_eq!(next_beside(&mut accumulator, now + LINGER, &delivery), expected);
    }
}

#[test]
fn a_full_producer_says_so_and_hurries() {
    let now = Instant::now();
    let options = ProducerOptions { buffer_bytes: 200, request_bytes_max: 400, ..ProducerOptions::default() };
    let mut accumulator = accumulator(options);
    let mut append = |partition, bytes: usize| {
        let record = NewRecord { value: Some(&vec![0; bytes]), ..NewRecord::default() };
        accumulator.topic("topic").unwrap().append(partition, &record, || now)
    };
    assert!(matches!(append(None, 400), Err(SendError::TooLarge { bytes_max: 400, .. })));
    assert!(matches!(append(Some(2), 1), Err(SendError::NoPartition { partition: 2, count: 2, .. })));
    append(None, 300).unwrap();
    assert!(matches!(append(None, 1), Err(SendError::Full)));
    let Work::Send(Section { filled: batches, .. }) = accumulator.next(now, &Delivery::default()) else {
        panic!("no time to linger")
    };
    assert!(matches!(
        accumulator.topic("topic").unwrap().append(None, &NewRecord::default(), || now),
        Err(SendError::Full)
    ));
    let released = batches.iter().map(|batch| accumulator.release(&batch.place, batch.reserved, Vec::new()));
    assert!(released.max().unwrap(), "there is room again");
    accumulator.topic("topic").unwrap().append(None, &NewRecord::default(), || now).unwrap();
}

#[test]
fn a_full_producer_lets_batches_grow_while_others_are_under_way() {
    let now = Instant::now();
    let options = ProducerOptions { batch_bytes: 100, buffer_bytes: 400, ..ProducerOptions::default() };
    let mut accumulator = accumulator(options);
    append(&mut accumulator, 0, 100, now);
    append(&mut accumulator, 0, 100, now);
    assert_eq!(next(&mut accumulator, now), "send 0×1");
    let large = NewRecord { value: Some(&[0; 200]), ..NewRecord::default() };
    assert!(matches!(accumulator.topic("topic").unwrap().append(None, &large, || now), Err(SendError::Full)));
    assert_eq!(next(&mut accumulator, now), "wait 5 ms");
}

#[test]
fn partitions_of_a_new_topic_are_looked_up_first() {
    let now = Instant::now();
    let mut accumulator = accumulator(ProducerOptions::default());
    assert!(accumulator.topic("new").is_none());
    assert_eq!(next(&mut accumulator, now), "look up new");
    accumulator.know("new".into(), 1);
    assert!(accumulator.topic("new").unwrap().append(None, &NewRecord::default(), || now).unwrap());
}

#[test]
fn partitions_that_are_added_get_records() {
    let now = Instant::now();
    let mut accumulator = accumulator(ProducerOptions::default());
    assert_eq!(next(&mut accumulator, now), "wait");
    assert_eq!(next(&mut accumulator, now + AGE), "look again at topic");
    assert_eq!(next(&mut accumulator, now + AGE), "wait");
    append(&mut accumulator, 1, 1, now);
    accumulator.know("topic".into(), 4);
    let (key, timestamp) = (Some(&b"21"[..]), 0);
    let record = NewRecord { key, timestamp, ..NewRecord::default() };
    accumulator.topic("topic").unwrap().append(None, &record, || now).unwrap();
    assert_eq!(next(&mut accumulator, now + LINGER), "send 0×1 1×1", "the key belongs to partition 0 of 4");
    append(&mut accumulator, 3, 1, now);
    assert_eq!(next(&mut accumulator, now + LINGER), "send 3×1");
}

#[test]
fn looks_for_partitions_leave_time_for_records() {
    let now = Instant::now();
    let mut accumulator = accumulator(ProducerOptions::default());
    append(&mut accumulator, 0, 1, now);
    assert_eq!(next(&mut accumulator, now), "wait 5 ms");
    assert_eq!(next(&mut accumulator, now + AGE), "look again at topic");
    assert_eq!(next(&mut accumulator, now + 2 * AGE), "send 0×1", "however long the look took");
}

#[test]
fn a_broker_that_hangs_gets_no_more_than_its_share_of_records_without_a_key() {
    let (start, mut delivery, mut sent) = (Instant::now(), Delivery::default(), 0);
    let mut accumulator = accumulator(ProducerOptions::default());
    delivery.push(batch(0, 0, start));
    for now in (0..2000).map(|ms| start + Duration::from_millis(ms)) {
        let record = NewRecord { value: Some(&[0; 100]), ..NewRecord::default() };
        accumulator.topic("topic").unwrap().append(None, &record, || now).unwrap();
        if let Work::Send(Section { filled: batches, .. }) = accumulator.next(now, &delivery) {
            let others = batches.iter().filter(|batch| batch.place.partition == 1);
            sent += others.map(|batch| batch.records.count()).sum::<u32>();
        }
    }
    assert!(sent > 900, "{sent} of 2000");
}

fn batch(partition: i32, number: usize, now: Instant) -> Batch {
    let place = Place { topic: "topic".into(), partition };
    Batch { place, section: 0, bytes: vec![0; number % 4 + 1].into(), since: now, reserved: number }
}

/// Looks up the leaders: partitions are led by the brokers 0 and 1 in turn.
fn lead(delivery: &mut Delivery, now: Instant) {
    for place in delivery.leaderless(now) {
        let leader = BrokerId(place.partition % 2);
        delivery.lead(place, leader);
    }
}

#[test]
fn a_broker_that_hangs_holds_up_no_other() {
    let now = Instant::now();
    let mut delivery = Delivery::default();
    let mut sent = [0, 0];
    for number in 0..100 {
        (0..2).for_each(|partition| delivery.push(batch(partition, number, now)));
        lead(&mut delivery, now);
        for (broker, batches) in delivery.requests(now, 1000) {
            sent[broker.0 as usize] += 1;
            if broker.0 == 1 {
                delivery.answered(broker);
                batches.iter().for_each(|batch| delivery.acknowledge(batch));
            }
        }
    }
    assert_eq!(sent, [1, 100], "the first batch of a producer goes alone");
}

proptest! {
    #![proptest_config(seeded(256))]

    /// Whatever fails, the batches of each partition are written once and in their order.
    #[test]
    fn batches_do_not_overtake_each_other(
        partitions in prop::collection::vec(0i32..4, 1..40),
        fates in prop::collection::vec((0i32..2, 0u8..4), 0..40),
        bytes_max in 1usize..10,
    ) {
        let (mut now, mut delivery) = (Instant::now(), Delivery::default());
        let mut expected = BTreeMap::<i32, Vec<usize>>::new();
        for (number, partition) in partitions.into_iter().enumerate() {
            delivery.push(batch(partition, number, now));
            expected.entry(partition).or_default().push(number);
        }
        let mut written = BTreeMap::<i32, Vec<usize>>::new();
        let mut under_way = BTreeMap::<BrokerId, VecDeque<Vec<Batch>>>::new();
        let mut fates = fates.into_iter();
        while delivery.has(0) {
            now += Duration::from_secs(2);
            lead(&mut delivery, now);
            loop {
                let requests = delivery.requests(now, bytes_max);
                if requests.is_empty() {
                    break;
                }
                for (broker, batches) in requests {
                    let bytes = batches.iter().map(|one| one.bytes.len()).sum::<usize>();
                    prop_assert!(batches.len() == 1 || bytes <= bytes_max);
                    prop_assert!(batches.iter().all(|batch| batch.place.partition % 2 == broker.0));
                    under_way.entry(broker).or_default().push_back(batches);
                }
            }
            prop_assert!(under_way.values().all(|requests| requests.len() <= REQUESTS_MAX));
            let (broker, fate) = fates.next().unwrap_or_else(|| (under_way.keys().next().unwrap().0, 0));
            let Some(mut requests) = under_way.remove(&BrokerId(broker)) else { continue };
            // The connection breaks before the broker has the first request, or before its answer is here, or all goes well.
            let (is_lost, is_written) = (fate > 1, fate != 2);
            let answered = if is_lost { requests.len() } else { 1 };
            for (index, batches) in requests.drain(..answered).enumerate() {
                delivery.answered(BrokerId(broker));
                for batch in batches {
                    let place = batch.place.partition;
                    let (log, all) = (written.entry(place).or_default(), &expected[&place]);
                    let is_next = all.get(log.len()) == Some(&batch.reserved);
                    if is_next && is_written && index == 0 {
                        log.push(batch.reserved);
                    }
                    if !is_lost && log.contains(&batch.reserved) {
                        delivery.acknowledge(&batch);
                    } else {
                        delivery.fail(batch, now);
                    }
                }
            }
            if !requests.is_empty() {
                under_way.insert(BrokerId(broker), requests);
            }
        }
        prop_assert_eq!(written, expected);
    }
}
