//! The chain of a sink's commits. Checkpoints store its newest prepared commit, and a table property its newest applied one.

use std::collections::BTreeMap;
use std::fmt;

use perennial::Record;
use perennial_types::layout::{decoded, encoded};

use super::catalog::TableName;
use super::data_file::DataFile;
use super::error::IcebergError;
use super::metadata::Metadata;

/// Of [`Progress`] as union state.
const VERSION: u32 = 1;

/// The default precedes the first commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Record)]
pub(super) struct CommitId {
    pub(super) number: u64,
    /// Jobs that start from the same savepoint use the same numbers.
    pub(super) nonce: String,
}

impl fmt::Display for CommitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.number, self.nonce)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Record)]
pub(super) struct Progress {
    /// Names the chain. Jobs inherit it with the state.
    pub(super) writer: String,
    pub(super) table: TableName,
    pub(super) table_uuid: String,
    pub(super) commit: CommitId,
    /// The UUID and the last commit of each table that was written before this one. A rollback may return to it.
    pub(super) earlier: Vec<(String, CommitId)>,
}

/// The files of one checkpoint. It has the whole progress, because a sink that has finished restores no union state.
#[derive(Clone, Debug, Record)]
pub(super) struct Transaction {
    pub(super) parent: CommitId,
    pub(super) progress: Progress,
    pub(super) files: Vec<DataFile>,
}

impl Transaction {
    /// Whether a table at that commit certainly lacks this one. Another commit of the same number is from a job that has branched off.
    pub(super) fn follows(&self, applied: &CommitId) -> bool {
        self.progress.commit.number >= applied.number && self.progress.commit != *applied
    }
}

/// How a table relates to a restored checkpoint.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// The pending transactions complete it.
    Consistent,
    /// It has commits that the checkpoint does not know.
    Ahead,
    /// It lacks commits that the checkpoint no longer has.
    Behind,
}

impl Progress {
    pub(super) fn new(writer: String, table: &Metadata) -> Self {
        Self {
            writer,
            table: table.name.clone(),
            table_uuid: table.table_uuid.clone(),
            commit: CommitId::default(),
            earlier: Vec::new(),
        }
    }

    /// The same writer in this table, which may be its current one.
    pub(super) fn moved_to(&self, table: &Metadata) -> Self {
        let mut earlier = BTreeMap::from_iter(self.earlier.clone());
        earlier.insert(self.table_uuid.clone(), self.commit.clone());
        let commit = earlier.remove(&table.table_uuid).unwrap_or_default();
        Self { commit, earlier: earlier.into_iter().collect(), ..Self::new(self.writer.clone(), table) }
    }

    pub(super) fn property(&self) -> String {
        format!("perennial.writer.{}", self.writer)
    }

    /// The newest commit of this chain that a table has.
    pub(super) fn applied(&self, table: &Metadata) -> Result<CommitId, IcebergError> {
        let Some(text) = table.properties.get(&self.property()) else { return Ok(CommitId::default()) };
        let id = text
            .split_once('-')
            .and_then(|(number, nonce)| Some(CommitId { number: number.parse().ok()?, nonce: nonce.to_owned() }));
        id.ok_or_else(|| table.name.invalid(format!("its property `{}` has an invalid value", self.property())))
    }

    pub(super) fn relation(&self, pending: &[Transaction], applied: &CommitId) -> Relation {
        let mut known = pending.iter().map(|transaction| &transaction.parent).chain([&self.commit]);
        if known.clone().any(|id| id == applied) {
            Relation::Consistent
        } else if known.all(|id| id.number > applied.number) {
            Relation::Behind
        } else {
            Relation::Ahead
        }
    }

    pub(super) fn to_state(&self) -> Vec<u8> {
        [&VERSION.to_le_bytes()[..], &encoded(self)].concat()
    }

    pub(super) fn from_state(bytes: &[u8]) -> Option<Self> {
        decoded(bytes.strip_prefix(&VERSION.to_le_bytes())?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(number: u64, nonce: &str) -> Progress {
        let table = TableName { namespace: "d".to_owned(), name: "t".to_owned() };
        Progress {
            writer: "w".to_owned(),
            table,
            table_uuid: "u".to_owned(),
            earlier: Vec::new(),
            commit: CommitId { number, nonce: nonce.to_owned() },
        }
    }

    #[test]
    fn a_table_must_be_at_a_commit_that_the_checkpoint_knows() {
        use Relation::{Ahead, Behind, Consistent};
        let pending = [4, 5].map(|n| Transaction {
            parent: progress(n - 1, "a").commit,
            progress: progress(n, "a"),
            files: Vec::new(),
        });
        for (number, nonce, with_pending, without) in [
            (0, "", Behind, Behind),
            (3, "a", Consistent, Behind),
            (4, "a", Consistent, Behind),
            (4, "b", Ahead, Behind),
            (5, "a", Consistent, Consistent),
            (5, "b", Ahead, Ahead),
            (6, "a", Ahead, Ahead),
        ] {
            let applied = progress(number, nonce).commit;
            assert_eq!(
                [&pending[..], &[]].map(|pending| progress(5, "a").relation(pending, &applied)),
                [with_pending, without]
            );
        }
    }

    #[test]
    fn version_1_of_the_state_is_read_and_no_other() {
        let mut state = *b"\x01\0\0\0\x01\0\0\0w\x01\0\0\0d\x01\0\0\0t\x01\0\0\0u\x05\0\0\0\0\0\0\0\x01\0\0\0a\0\0\0\0";
        assert_eq!(progress(5, "a").to_state(), state);
        assert_eq!(Progress::from_state(&state), Some(progress(5, "a")));
        state[0] = 2;
        assert_eq!(Progress::from_state(&state), None);
    }
}
