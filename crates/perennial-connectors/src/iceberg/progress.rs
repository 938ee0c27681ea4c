//! The chain of a sink's commits. Checkpoints store its newest prepared commit, and a table property its newest applied one.

use std::collections::BTreeMap;
use std::fmt;

use perennial::Record;
use perennial_types::layout::{decoded, encoded};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::catalog::TableName;
use super::columns::ColumnNames;
use super::data_file::DataFile;
use super::error::IcebergError;
use super::layout::StoredLayout;
use super::metadata::Metadata;
use super::unique_name;

/// Of [`Progress`] as union state.
const VERSION: u32 = 1;

/// The same encoding, for a sink that writes upserts. Release 0.1.4 must refuse its state, or it would commit deletes as rows.
const UPSERTS_VERSION: u32 = 2;

/// Precedes the hash of a sink's [`ColumnNames`] in the table property that has them. Jobs with the same columns share the property.
pub(super) const COLUMNS_PROPERTY_PREFIX: &str = "perennial.columns.";

/// The default precedes the first commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Record)]
pub(super) struct CommitId {
    pub(super) number: u64,
    /// Jobs that start from the same savepoint use the same numbers. After a dot follows the hash of the commit's column names.
    pub(super) nonce: String,
}

impl CommitId {
    pub(super) fn next(&self, columns: &ColumnNames) -> Result<Self, IcebergError> {
        let hash = xxh3_64(json!(columns).to_string().as_bytes());
        Ok(Self { number: self.number.saturating_add(1), nonce: format!("{}.{hash:016x}", unique_name()?) })
    }

    /// The key of the table property with the column names of this commit.
    pub(super) fn columns_property(&self) -> Option<String> {
        self.nonce.split_once('.').map(|(_, hash)| format!("{COLUMNS_PROPERTY_PREFIX}{hash}"))
    }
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
    /// Each is a [`StoredLayout`].
    pub(super) layouts: Vec<String>,
}

impl Transaction {
    pub(super) fn layouts(&self) -> Result<Vec<StoredLayout>, IcebergError> {
        let damaged = |error| self.progress.table.invalid(format!("the layout of a pending file is damaged: {error}"));
        self.layouts.iter().map(|text| serde_json::from_str(text).map_err(damaged)).collect()
    }

    /// The column names of the newest layout.
    pub(super) fn columns(&self) -> ColumnNames {
        self.layouts().ok().and_then(|mut layouts| layouts.pop()).map(|layout| layout.declared).unwrap_or_default()
    }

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

    pub(super) fn to_state(&self, has_upserts: bool) -> Vec<u8> {
        let version = if has_upserts { UPSERTS_VERSION } else { VERSION };
        [&version.to_le_bytes()[..], &encoded(self)].concat()
    }

    pub(super) fn is_of_upserts(state: &[u8]) -> bool {
        state.starts_with(&UPSERTS_VERSION.to_le_bytes())
    }

    pub(super) fn from_state(bytes: &[u8]) -> Option<Self> {
        let body = [VERSION, UPSERTS_VERSION].iter().find_map(|version| bytes.strip_prefix(&version.to_le_bytes()));
        decoded(body?).ok()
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
            layouts: Vec::new(),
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
    fn versions_1_and_2_of_the_state_are_read_and_no_other() {
        let mut state = *b"\x01\0\0\0\x01\0\0\0w\x01\0\0\0d\x01\0\0\0t\x01\0\0\0u\x05\0\0\0\0\0\0\0\x01\0\0\0a\0\0\0\0";
        assert_eq!(progress(5, "a").to_state(false), state);
        assert_eq!(Progress::from_state(&state), Some(progress(5, "a")));
        assert!(!Progress::is_of_upserts(&state));
        state[0] = 2;
        assert!(Progress::is_of_upserts(&state));
        assert_eq!(progress(5, "a").to_state(true), state);
        assert_eq!(Progress::from_state(&state), Some(progress(5, "a")));
        state[0] = 3;
        assert_eq!(Progress::from_state(&state), None);
    }
}
