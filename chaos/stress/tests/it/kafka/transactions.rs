//! Each point at which a transaction may fail, with each thing that may happen there: its records are visible once, or an
//! error names what is lost.

use std::time::Duration;

use perennial_kafka::producer::{
    EndError, FlushError, PreparedTransaction, Producer, ProducerOptions, SendError, fence,
};
use perennial_kafka::records::NewRecord;

use super::fake::{Fake, Fault, Point};

const PATIENCE: Duration = Duration::from_secs(20);

fn write(producer: &Producer, topic: &str, values: &[&str]) {
    for value in values {
        let record = NewRecord { timestamp: 1, value: Some(value.as_bytes()), ..NewRecord::default() };
        loop {
            match producer.send(topic, None, &record) {
                Ok(()) => break,
                Err(SendError::Full) => std::thread::sleep(Duration::from_millis(1)),
                Err(error) => panic!("{error:?}"),
            }
        }
    }
}

fn producer(fake: &Fake) -> Producer {
    // Batches of a few records, so that several are under way.
    let options = ProducerOptions { batch_bytes: 100, linger: Duration::ZERO, ..ProducerOptions::default() };
    Producer::start(fake.cluster(), options).unwrap()
}

const VALUES: [&str; 6] = ["1", "2", "3", "4", "5", "6"];

fn prepare(fake: &Fake, id: &str) -> Result<Option<PreparedTransaction>, FlushError> {
    let producer = producer(fake);
    assert_eq!(producer.begin(id).wait(PATIENCE).unwrap(), None);
    write(&producer, "out", &VALUES);
    producer.flush().wait(PATIENCE)
}

#[test]
fn one_fault_at_any_point_is_not_noticed() {
    let points = [Point::FindCoordinator, Point::Begin, Point::AddPartitions, Point::Write, Point::End];
    let faults = [Fault::RequestLost, Fault::AnswerLost, Fault::AnswerLate, Fault::Moved];
    for transaction_version in [1, 2] {
        for point in points.into_iter().filter(|point| *point != Point::AddPartitions || transaction_version == 1) {
            for fault in faults {
                eprintln!("{fault:?} at {point:?}, transaction.version {transaction_version}");
                let fake = Fake::start(transaction_version);
                fake.fail_once(point, fault, "t");
                let transaction = prepare(&fake, "t").unwrap().unwrap();
                assert!(fake.committed().is_empty());
                transaction.commit(&mut fake.cluster(), PATIENCE).unwrap();
                transaction.commit(&mut fake.cluster(), PATIENCE).unwrap();
                assert_eq!(fake.committed(), VALUES);
            }
        }
    }
}

/// Whoever used the id again, or the broker's clock, has aborted the transaction: this must be loud.
#[test]
fn a_transaction_that_is_gone_is_named() {
    for transaction_version in [1, 2] {
        let fake = Fake::start(transaction_version);
        let fenced = prepare(&fake, "fenced").unwrap().unwrap();
        fence(&mut fake.cluster(), "fenced", PATIENCE).unwrap();
        let late = prepare(&fake, "late").unwrap().unwrap();
        fake.time_out("late");
        for transaction in [fenced, late] {
            let error = transaction.commit(&mut fake.cluster(), PATIENCE).unwrap_err();
            assert!(matches!(&error, EndError::Lost { transaction: lost, .. } if **lost == transaction), "{error:?}");
            assert!(error.to_string().contains(&transaction.transactional_id), "{error}");
        }
        assert!(fake.committed().is_empty());
    }
}

/// A producer that lost its transaction while it was writing does not go on without the first records.
#[test]
fn a_producer_fails_when_its_transaction_is_gone() {
    for transaction_version in [1, 2] {
        for times_out in [false, true] {
            let fake = Fake::start(transaction_version);
            let producer = producer(&fake);
            let _nothing = producer.begin("t");
            write(&producer, "out", &VALUES);
            while !fake.is_open("t") {
                std::thread::sleep(Duration::from_millis(1));
            }
            if times_out {
                fake.time_out("t");
            } else {
                fence(&mut fake.cluster(), "t", PATIENCE).unwrap();
            }
            let error = loop {
                let record = NewRecord { value: Some(b"later"), ..NewRecord::default() };
                match producer.send("out", None, &record) {
                    Ok(()) | Err(SendError::Full) => std::thread::sleep(Duration::from_millis(1)),
                    Err(error) => break error,
                }
            };
            assert!(matches!(error, SendError::Failed(_)), "{error:?}");
            assert!(matches!(producer.flush().wait(PATIENCE), Err(FlushError::Failed(_))));
            assert!(fake.committed().is_empty());
        }
    }
}

#[test]
fn an_aborted_transaction_is_never_seen() {
    for transaction_version in [1, 2] {
        let fake = Fake::start(transaction_version);
        let transaction = prepare(&fake, "t").unwrap().unwrap();
        transaction.abort(&mut fake.cluster(), PATIENCE).unwrap();
        transaction.abort(&mut fake.cluster(), PATIENCE).unwrap();
        assert!(matches!(transaction.commit(&mut fake.cluster(), PATIENCE), Err(EndError::Lost { .. })));
        assert!(fake.committed().is_empty());
    }
}

/// Sections follow each other without a pause for the writer, and a section without records has nothing to commit.
#[test]
fn one_producer_writes_one_transaction_after_the_other() {
    let fake = Fake::start(2);
    let producer = producer(&fake);
    let mut flushes = vec![producer.begin("a")];
    for (next, value) in [("b", "1"), ("c", "2"), ("a", "3")] {
        write(&producer, "out", &[value]);
        flushes.push(producer.begin(next));
    }
    flushes.push(producer.flush());
    let transactions: Vec<_> = flushes.iter().map(|flush| flush.wait(PATIENCE).unwrap()).collect();
    let ids: Vec<_> = transactions.iter().map(|one| one.as_ref().map(|one| one.transactional_id.as_str())).collect();
    assert_eq!(ids, [None, Some("a"), Some("b"), Some("c"), None]);
    for transaction in transactions.iter().flatten().rev() {
        transaction.commit(&mut fake.cluster(), PATIENCE).unwrap();
    }
    assert_eq!(fake.committed(), ["1", "2", "3"]);
}
