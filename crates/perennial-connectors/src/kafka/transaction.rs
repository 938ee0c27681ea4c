//! What a checkpoint has of a Kafka transaction.

use std::collections::BTreeMap;

use perennial::Record;
use perennial_kafka::producer::{Extent, PreparedTransaction};

/// A transaction that any process can commit.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct KafkaTransaction {
    /// None: nothing was written, and the sink waits for the checkpoint anyway.
    pub(super) written: Option<Written>,
}

#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct Written {
    pub(super) transactional_id: String,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) end_txn_version: i16,
    /// For each topic: partition, first offset and number of records. Releases before 0.2.0 stored none.
    pub(super) extents: BTreeMap<String, Vec<(i32, i64, u32)>>,
}

impl KafkaTransaction {
    pub(super) fn new(prepared: Option<PreparedTransaction>) -> Self {
        let written = prepared.map(|prepared| {
            let PreparedTransaction { transactional_id, producer_id, producer_epoch, end_txn_version, .. } = prepared;
            let mut extents = BTreeMap::<String, Vec<_>>::new();
            for Extent { topic, partition, first_offset, records } in prepared.extents {
                extents.entry(topic).or_default().push((partition, first_offset, records));
            }
            Written { transactional_id, producer_id, producer_epoch, end_txn_version, extents }
        });
        Self { written }
    }

    pub(super) fn prepared(&self) -> Option<PreparedTransaction> {
        let Written { transactional_id, producer_id, producer_epoch, end_txn_version, extents } =
            self.written.clone()?;
        let extents = extents.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(|&(partition, first_offset, records)| Extent {
                topic: topic.clone(),
                partition,
                first_offset,
                records,
            })
        });
        Some(PreparedTransaction {
            transactional_id,
            producer_id,
            producer_epoch,
            end_txn_version,
            extents: extents.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::{decoded, encoded};

    use super::*;
    use crate::kafka::migrate;

    #[test]
    fn a_kafka_transaction_keeps_its_bytes() {
        let first = b"\x01\x01\0\0\0x\x07\0\0\0\0\0\0\0\x02\0\x05\0";
        let extents = b"\x01\0\0\0\x01\0\0\0t\x01\0\0\0\x03\0\0\0\x09\0\0\0\0\0\0\0\x04\0\0\0";
        let bytes = [&first[..], extents].concat();
        let mut prepared = PreparedTransaction {
            transactional_id: "x".to_owned(),
            producer_id: 7,
            producer_epoch: 2,
            end_txn_version: 5,
            extents: vec![Extent { topic: "t".to_owned(), partition: 3, first_offset: 9, records: 4 }],
        };
        assert_eq!(encoded(&KafkaTransaction::new(Some(prepared.clone()))), bytes);
        assert_eq!(decoded::<KafkaTransaction>(&bytes).unwrap().prepared(), Some(prepared.clone()));
        prepared.extents.clear();
        assert_eq!(migrate::transaction(first).unwrap().prepared(), Some(prepared));
    }
}
