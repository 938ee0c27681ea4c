//! Batches that are written here come back as they were, those of other clients are read, and damaged ones are errors.
//!
//! The files in `fixtures` are logs of a broker, Apache Kafka 4.4, written by the Java client and by librdkafka 2.16.

use perennial_test_seeds::seeded;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;

type Owned = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(String, Option<Vec<u8>>)>);

fn record() -> impl Strategy<Value = Owned> {
    let bytes = || option::of(vec(any::<u8>(), 0..200));
    (0i64..1 << 45, bytes(), bytes(), vec(("[a-zé]{0,9}", bytes()), 0..3))
}

fn compression() -> impl Strategy<Value = Compression> {
    prop::sample::select(vec![
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ])
}

fn batch(records: &[Owned], compression: Compression) -> bytes::Bytes {
    let mut builder = BatchBuilder::in_memory(Vec::new());
    for (timestamp, key, value, headers) in records {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        let record =
            NewRecord { timestamp: *timestamp, key: key.as_deref(), value: value.as_deref(), headers: &headers };
        let before = builder.bytes();
        builder.push(&record);
        assert!(builder.bytes() - before <= record.bytes_max());
    }
    let stamp = ProducerStamp { producer_id: 7, producer_epoch: 3, base_sequence: 40, transactional: true };
    builder.finish(stamp, compression)
}

/// All records of all whole batches, with their offsets.
fn read(bytes: &[u8]) -> Result<Vec<(i64, Owned)>, RecordsError> {
    let (mut read, mut unpacked) = (Vec::new(), Vec::new());
    for batch in Batches::new(bytes) {
        for record in batch?.records(&mut unpacked)? {
            let Record { offset, timestamp, key, value, headers, .. } = record?;
            let headers = headers.map(|header| (header.name.into_owned(), header.value.map(<[u8]>::to_vec))).collect();
            read.push((offset, (timestamp, key.map(<[u8]>::to_vec), value.map(<[u8]>::to_vec), headers)));
        }
    }
    Ok(read)
}

proptest! {
    #![proptest_config(seeded(256))]

    #[test]
    fn records_come_back_as_they_were(records in vec(record(), 1..40), compression in compression()) {
        let bytes = batch(&records, compression);
        let found = Batches::new(&bytes).next().unwrap().unwrap();
        prop_assert_eq!((found.producer_id, found.producer_epoch, found.base_sequence), (7, 3, 40));
        prop_assert_eq!((found.count as usize, found.next_offset as usize), (records.len(), records.len()));
        prop_assert_eq!(Some(found.max_timestamp), records.iter().map(|record| record.0).max());
        prop_assert!(found.is_transactional() && found.control().unwrap().is_none());
        let expected: Vec<_> = (0i64..).zip(records).collect();
        prop_assert_eq!(read(&bytes).unwrap(), expected);
    }

    #[test]
    fn a_fetch_may_end_within_a_batch(records in vec(record(), 1..5), cut: prop::sample::Index) {
        let whole = batch(&records, Compression::None);
        let mut fetch = whole.to_vec();
        fetch.extend_from_slice(&whole[..cut.index(whole.len())]);
        prop_assert_eq!(read(&fetch).unwrap().len(), records.len());
    }

    #[test]
    fn a_changed_byte_is_an_error(
        records in vec(record(), 1..5), compression in compression(), at: prop::sample::Index, flip in 1u8..,
    ) {
        let mut bytes = batch(&records, compression).to_vec();
        // The checksum leaves out the first offset and the leader's epoch, which brokers change.
        let at = 16 + at.index(bytes.len() - 16);
        bytes[at] ^= flip;
        prop_assert!(read(&bytes).is_err());
    }

    /// Bytes with a right checksum may still say anything: whoever wrote them may be wrong.
    #[test]
    fn nonsense_is_no_panic(body in vec(any::<u8>(), 0..100), count in -2i32..10, attributes in 0i16..64) {
        let mut bytes = batch(&[(0, None, None, vec![])], Compression::None)[..61].to_vec();
        bytes.extend_from_slice(&body);
        bytes[8..12].copy_from_slice(&(49 + body.len() as i32).to_be_bytes());
        bytes[21..23].copy_from_slice(&attributes.to_be_bytes());
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
        let checksum = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
        for batch in Batches::new(&bytes).flatten() {
            let _ = batch.control();
        }
        let _ = read(&bytes);
    }
}

#[test]
fn messages_from_before_kafka_0_11_are_refused_by_name() {
    let mut bytes = batch(&[(0, None, None, vec![])], Compression::None).to_vec();
    bytes[16] = 1;
    assert!(matches!(read(&bytes), Err(RecordsError::OldFormat { offset: 0, magic: 1 })));
}

#[test]
fn batches_of_other_clients_are_read() {
    let fixtures: [(&[u8], Compression); 6] = [
        (include_bytes!("../../fixtures/java-none.batch"), Compression::None),
        (include_bytes!("../../fixtures/java-gzip.batch"), Compression::Gzip),
        (include_bytes!("../../fixtures/java-snappy.batch"), Compression::Snappy),
        (include_bytes!("../../fixtures/java-lz4.batch"), Compression::Lz4),
        (include_bytes!("../../fixtures/java-zstd.batch"), Compression::Zstd),
        (include_bytes!("../../fixtures/librdkafka-snappy.batch"), Compression::Snappy),
    ];
    for (bytes, compression) in fixtures {
        assert_eq!(Batches::new(bytes).next().unwrap().unwrap().compression(), compression);
        let records = read(bytes).unwrap();
        assert_eq!(records.len(), 20);
        for (index, (offset, (timestamp, key, value, headers))) in records.into_iter().enumerate() {
            assert_eq!(offset, index as i64);
            assert!(timestamp >= 1_700_000_000_000);
            assert_eq!(key, Some(format!("key-{index}").into_bytes()));
            assert_eq!(value, Some(format!("the value of record {index} is here").into_bytes()));
            assert_eq!(headers[0], ("name".to_owned(), Some(format!("value {index}").into_bytes())));
            assert_eq!((headers.len(), headers[1].0.as_str()), (2, "other"));
        }
    }
}

/// Three records of an aborted transaction, its end, three of a committed one, its end.
#[test]
fn records_of_aborted_transactions_are_left_out() {
    let fetch = include_bytes!("../../fixtures/transactions.batches");
    let first = Batches::new(fetch).next().unwrap().unwrap();
    let admitted = |mut aborted: AbortedTransactions| -> Vec<i64> {
        let batches = Batches::new(fetch).map(Result::unwrap);
        batches.filter(|batch| aborted.admits(batch).unwrap()).map(|batch| batch.base_offset).collect()
    };
    assert_eq!(admitted(AbortedTransactions::new([(first.producer_id, 0)])), [4]);
    assert_eq!(admitted(AbortedTransactions::new([(first.producer_id + 1, 0)])), [0, 4], "another producer");
    assert_eq!(admitted(AbortedTransactions::default()), [0, 4], "a reader of uncommitted records");
    let controls: Vec<_> = Batches::new(fetch).map(|batch| batch.unwrap().control().unwrap()).collect();
    assert_eq!(controls, [None, Some(Control::Abort), None, Some(Control::Commit)]);
}
