//! Converts the transactions of release 0.1.0. Its checkpoints have no layouts, so a restore cannot add the later fields.

use perennial_kafka::producer::PreparedTransaction;
use perennial_types::layout::decoded;

use super::transaction::KafkaTransaction;

/// The transaction in these bytes, if release 0.1.0 wrote them.
pub(super) fn transaction(bytes: &[u8]) -> Option<KafkaTransaction> {
    let written: Option<(String, i64, i16, i16)> = decoded(bytes).ok()?;
    Some(KafkaTransaction::new(written.map(|(transactional_id, producer_id, producer_epoch, end_txn_version)| {
        PreparedTransaction { transactional_id, producer_id, producer_epoch, end_txn_version, extents: Vec::new() }
    })))
}
