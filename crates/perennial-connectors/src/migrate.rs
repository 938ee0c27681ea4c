//! Converts the state that earlier releases stored, where schema evolution cannot. Only decoders call this module.

use perennial::Record;
use perennial_types::layout::decoded;

use crate::file::{FileTransaction, Fingerprint, Part, PartNames};

/// A [`FileTransaction`] of release 0.1.0. Its checkpoints have no layouts, so a restore cannot add the later fields.
#[derive(Clone, Record)]
struct FirstTransaction {
    directory: String,
    mark: String,
    names: PartNames,
    checkpoint: u64,
    finished: Vec<FirstPart>,
    going_on: Vec<(FirstPart, u64)>,
}

#[derive(Clone, Record)]
struct FirstPart {
    subtask: u32,
    attempt: u32,
    checkpoint: u64,
    counter: u32,
    bucket: String,
}

impl From<FirstPart> for Part {
    fn from(FirstPart { subtask, attempt, checkpoint, counter, bucket }: FirstPart) -> Self {
        Self { subtask, attempt, checkpoint, counter, bucket, newest: 0 }
    }
}

/// The transaction in these bytes, if release 0.1.0 wrote them.
pub(crate) fn file_transaction(bytes: &[u8]) -> Option<FileTransaction> {
    let FirstTransaction { directory, mark, names, checkpoint, finished, going_on } = decoded(bytes).ok()?;
    let finished = finished.into_iter().map(Part::from).collect();
    let going_on = going_on.into_iter().map(|(part, bytes)| (part.into(), bytes)).collect();
    Some(FileTransaction { directory, mark, names, checkpoint, finished, going_on })
}

/// The fingerprints of so many monitored files, of which releases up to 0.1.2 stored only the names. The next listing supplies them.
pub(crate) fn fingerprints(count: usize) -> Vec<Fingerprint> {
    vec![None; count]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From a savepoint of commit 0459bb9: two parts are finished, and one goes on.
    const WRITTEN: &[u8] =
        b"\x08\0\0\0/tmp/out\x20\0\0\0.perennial-sink-d5fe6f9b7be5e8df\x04\0\0\0part\0\0\0\0\x02\0\0\0\0\0\0\0\
        \x02\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\x08\0\0\0bucket=0\
        \0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0\0\0\0\x08\0\0\0bucket=0\
        \x01\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\x08\0\0\0bucket=0\x1c\x02\0\0\0\0\0\0";

    #[test]
    fn a_transaction_of_the_first_release_is_read() {
        assert!(decoded::<FileTransaction>(WRITTEN).is_err());
        let part = |checkpoint, counter| Part {
            subtask: 0,
            attempt: 0,
            checkpoint,
            counter,
            bucket: "bucket=0".to_owned(),
            newest: 0,
        };
        let FileTransaction { directory, finished, going_on, .. } = file_transaction(WRITTEN).unwrap();
        assert_eq!(directory, "/tmp/out");
        assert_eq!(finished, [part(1, 0), part(2, 0)]);
        assert_eq!(going_on, [(part(2, 1), 540)]);
    }
}
