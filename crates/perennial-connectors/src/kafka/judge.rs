//! What became of a transaction that a checkpoint has and Kafka does not commit any more.

use perennial_kafka::producer::EndError;

use super::progress::Fate;

/// Whose checkpoint the transaction is of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The job's own.
    Own,
    /// It is the savepoint of a job that was stopped. The job may have died before its last commit: once a stop has finished, its savepoint gives
    /// sinks no transactions.
    Stopped,
    /// It is of a job that may have gone on.
    Other,
}

/// What became of the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The transaction was committed before.
    There,
    /// Kafka has aborted the transaction.
    Lost,
    /// Nobody can say whether the transaction was committed.
    Doubtful,
    /// Another attempt may still commit the transaction.
    Open,
}

/// Judges by Kafka's answer and by the notes.
pub(super) fn judge(answer: &EndError, fate: Fate, origin: Origin) -> Verdict {
    match (answer, fate, origin) {
        (EndError::Unclear { .. } | EndError::Refused { .. }, ..) => Verdict::Open,
        (_, Fate::Committed, _) => Verdict::There,
        (_, Fate::Aborted, _) => Verdict::Lost,
        (EndError::Forgotten { .. }, Fate::Unknown, _) => Verdict::Doubtful,
        // That job may have committed the transaction and used its name again.
        (EndError::Lost { .. }, Fate::Unknown, Origin::Other) => Verdict::Doubtful,
        // A job uses a name again only when no checkpoint has the transaction any more.
        (EndError::Lost { .. }, Fate::Unknown, _) => Verdict::Lost,
    }
}

/// Whether Kafka would still know a committed copy of the transaction. Only then can the sink publish its records again without repeating them.
///
/// A copy replaces the note, and Kafka remembers its transactional id for longer than that of the original.
pub(super) fn would_know_copy(answer: &EndError, fate: Fate) -> bool {
    fate == Fate::Aborted || matches!(answer, EndError::Lost { .. })
}

/// Whether another subtask may still have to publish a restored transaction again. `is_committed` is what its coordinator says, if it knows the id.
pub(super) fn is_pending(fate: Fate, is_committed: Option<bool>) -> bool {
    match (fate, is_committed) {
        (Fate::Committed, _) | (_, Some(true)) | (Fate::Unknown, None) => false,
        (Fate::Aborted, _) | (Fate::Unknown, Some(false)) => true,
    }
}

#[cfg(test)]
mod tests {
    use perennial_kafka::producer::PreparedTransaction;
    use perennial_kafka::{Error, Failure};

    use super::*;

    #[test]
    fn only_a_note_says_that_records_are_there() {
        let source = || Error::GiveUp(Failure::NoBootstrap);
        let (transactional_id, producer_id) = ("t".to_owned(), 1);
        let transaction = Box::new(PreparedTransaction {
            transactional_id,
            producer_id,
            producer_epoch: 0,
            end_txn_version: 5,
            extents: Vec::new(),
        });
        let forgotten = EndError::Forgotten { transactional_id: "t".to_owned(), source: source() };
        let lost = EndError::Lost { transaction, source: source() };
        let unclear = EndError::Unclear { transactional_id: "t".to_owned(), source: source() };
        for origin in [Origin::Own, Origin::Stopped, Origin::Other] {
            for answer in [&forgotten, &lost] {
                assert_eq!(judge(answer, Fate::Committed, origin), Verdict::There);
                assert_eq!(judge(answer, Fate::Aborted, origin), Verdict::Lost);
            }
            assert_eq!(judge(&unclear, Fate::Unknown, origin), Verdict::Open);
        }
        let of =
            |answer| [Origin::Own, Origin::Stopped, Origin::Other].map(|origin| judge(answer, Fate::Unknown, origin));
        assert_eq!(of(&forgotten), [Verdict::Doubtful; 3]);
        assert_eq!(of(&lost), [Verdict::Lost, Verdict::Lost, Verdict::Doubtful]);
        assert!(would_know_copy(&lost, Fate::Unknown) && would_know_copy(&forgotten, Fate::Aborted));
        assert!(!would_know_copy(&forgotten, Fate::Unknown));
    }
}
