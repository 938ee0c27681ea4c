//! What checkpoints store, and whether a server can continue from it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use perennial::Record;

use super::catalog::Catalog;
use super::definition::Definition;
use super::gtid::{FileOffset, Gtid, GtidSet, parse_uuid};
use super::position::{self, Naming, Request};
use crate::cdc::{CdcError, Ranges, ReaderState};
use crate::mysql::column::Kind;
use crate::mysql::connection::Connection;

/// A promoted replica may still apply its relay log, and a primary sends a transaction before it commits it.
const COMMIT_WAIT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 45 });

#[derive(Clone, PartialEq, Record)]
pub(super) struct Transaction {
    pub(super) gtid: Gtid,
    /// On the server that first committed it. It tells two transactions apart that were given the same GTID.
    pub(super) commit_us: u64,
}

/// The state of one table. Each batch has a copy, so its large parts are shared.
#[derive(Clone, Record)]
pub(crate) struct State {
    pub(super) ranges: Ranges<GtidSet>,
    /// The transactions that are behind the source. None before the snapshot, and in a snapshot without the log.
    pub(super) passed: Option<Arc<GtidSet>>,
    /// The latest of `passed` that was read from the log.
    pub(super) last: Option<Transaction>,
    /// A transaction that was read in part, with the number of its row images of this table that are behind the source.
    pub(super) partial: Option<(Transaction, u64)>,
    /// The type that each column had when it was first read, by its name in lower case. Values keep the text of this type.
    columns: Arc<BTreeMap<String, StoredType>>,
    /// The latest type of the columns that have been widened since.
    widened: Arc<BTreeMap<String, StoredType>>,
    /// Name and collation of each column of the primary key.
    key: Arc<Vec<(String, String)>>,
    /// At `passed`. None in states of releases that needed the log's own names, and after a statement that could not be followed.
    pub(super) definition: Option<Arc<Definition>>,
    /// The ids of the XA transactions that were prepared after a snapshot began without a lock, and have not ended at `passed`. The
    /// snapshot may have missed any other. None after another kind of start.
    pub(super) prepared: Option<Vec<String>>,
    /// The transactions whose statements are known to lead from `definition` to the server's catalog.
    pub(super) confirmed: Option<Arc<GtidSet>>,
    /// The transactions whose statements are known not to have changed rows.
    pub(super) verified: Option<Arc<GtidSet>>,
}

impl ReaderState for State {
    fn is_snapshot_complete(&self) -> bool {
        self.ranges.is_complete()
    }

    fn is_past_snapshot(&self) -> bool {
        self.ranges.is_passed()
    }

    fn is_in_transaction(&self) -> bool {
        self.partial.is_some()
    }

    fn has_position_of(&self, other: &Self) -> bool {
        self.passed == other.passed
    }

    fn trust(&mut self, verified: &Self) {
        self.verified.clone_from(&verified.passed);
    }
}

/// The kind and the scale of a column.
type StoredType = (u8, u8);

/// Whether `ALTER TABLE` keeps the text of all values, apart from trailing zeros of fractions.
fn keeps_values((kind, scale): StoredType, (new_kind, new_scale): StoredType) -> bool {
    let becomes = |old: Kind, new: Kind| (kind, new_kind) == (old as u8, new as u8);
    if becomes(Kind::Binary, Kind::Binary) {
        // Another fixed length has another padding.
        return new_scale == scale || new_scale == 0;
    }
    kind == new_kind && scale <= new_scale || becomes(Kind::Integer, Kind::Decimal) || becomes(Kind::Enum, Kind::Text)
}

fn key_of(catalog: &Catalog) -> Vec<(String, String)> {
    catalog.key_columns().map(|column| (column.name.to_lowercase(), column.collation.clone())).collect()
}

impl State {
    pub(super) fn new(catalog: &Catalog, ranges: Ranges<GtidSet>, passed: Option<GtidSet>) -> Self {
        Self {
            ranges,
            passed: passed.map(Arc::new),
            last: None,
            partial: None,
            columns: Arc::default(),
            widened: Arc::default(),
            key: Arc::new(key_of(catalog)),
            definition: Some(Arc::clone(&catalog.definition)),
            prepared: None,
            confirmed: None,
            verified: None,
        }
    }

    /// Adds the transactions that the reader has `passed` for all its tables, of which `last` is the latest. This table may be ahead.
    pub(super) fn follow(&mut self, passed: &Arc<GtidSet>, last: Option<&Transaction>) {
        match &mut self.passed {
            Some(own) if !passed.contains_all(own) => Arc::make_mut(own).insert_all(passed),
            _ => (self.passed, self.last) = (Some(Arc::clone(passed)), last.cloned().or(self.last.take())),
        }
        self.forget_passed_ranges();
    }

    /// The state of a reader that enters the log at a point where the table is as in `catalog`. Its values have the same text.
    pub(super) fn at(&self, start: FileOffset, catalog: &Catalog) -> Self {
        Self::new(catalog, Ranges::skipped(), Some(start.earlier())).with_types_of(self)
    }

    /// Gives values the text that they have in `other`.
    pub(super) fn with_types_of(self, other: &Self) -> Self {
        Self { columns: Arc::clone(&other.columns), widened: Arc::clone(&other.widened), ..self }
    }

    /// Whether `definition` finds the captured columns where the catalog has them.
    pub(super) fn agrees_with(&self, catalog: &Catalog) -> bool {
        self.definition.as_ref().is_some_and(|own| own.agrees_with(&catalog.definition, &catalog.watched.columns))
    }

    pub(super) fn naming(&self, catalog: &Catalog) -> Naming {
        self.passed
            .as_ref()
            .map_or(catalog.naming, |passed| FileOffset::end_of(passed).map_or(Naming::Gtids, |_| Naming::FileOffsets))
    }

    pub(super) fn has_passed(&self, transaction: &Gtid) -> bool {
        self.passed.as_ref().is_some_and(|passed| passed.contains(transaction))
    }

    /// Follows the end of a prepared XA transaction.
    pub(super) fn end_prepared(&mut self, xid: &str, is_committed: bool) -> Result<(), CdcError> {
        let Some(prepared) = &mut self.prepared else { return Ok(()) };
        if is_committed && !prepared.iter().any(|known| known == xid) {
            return Err(CdcError::Gap(format!(
                "the XA transaction {xid} was prepared before the snapshot and committed after its start, so the job has \
                 missed any changes that it made to the table; to prevent this in future, grant XA_RECOVER_ADMIN and LOCK TABLES"
            )));
        }
        prepared.retain(|known| known != xid);
        Ok(())
    }

    pub(super) fn forget_passed_ranges(&mut self) {
        self.ranges.forget_if(|position| self.passed.as_ref().is_some_and(|passed| passed.contains_all(position)));
    }

    /// Fails if rows that were emitted would now have other values, or if the ranges would have another order.
    pub(super) fn adopt(&mut self, catalog: &Catalog) -> Result<(), CdcError> {
        if !self.ranges.is_passed() && *self.key != key_of(catalog) {
            return Err(CdcError::Gap("the primary key or its collation has changed during the snapshot".to_owned()));
        }
        let (known, widened) = (mem::take(&mut self.columns), mem::take(&mut self.widened));
        for (index, column) in catalog.columns.iter().enumerate() {
            let (name, ty) = (column.name.to_lowercase(), (column.kind as u8, column.scale));
            let first = known.get(&name).copied().unwrap_or(ty);
            let latest = widened.get(&name).copied().unwrap_or(first);
            // The declared type of a wider key could merge rows.
            if !keeps_values(latest, ty) || catalog.key.contains(&index) && ty != latest {
                return Err(changed_type(&column.name));
            }
            Arc::make_mut(&mut self.widened).extend((ty != first).then(|| (name.clone(), ty)));
            Arc::make_mut(&mut self.columns).insert(name, first);
        }
        Ok(())
    }

    /// Checks the type that an adopted column has in the snapshot or at some point of the log. If that type has gained fractional
    /// digits, returns how many the column had at first.
    pub(super) fn original_scale(&self, column: &str, kind: Kind, scale: u8) -> Result<Option<u8>, CdcError> {
        let (name, ty) = (column.to_lowercase(), (kind as u8, scale));
        let first = self.columns.get(&name).copied().unwrap_or(ty);
        let latest = self.widened.get(&name).copied().unwrap_or(first);
        if !keeps_values(first, ty) || !keeps_values(ty, latest) {
            return Err(changed_type(column));
        }
        Ok((scale > first.1).then_some(first.1))
    }

    /// Checks that the server has all transactions that were read, and a log of all others. Returns what to ask it for. `last`
    /// is sent again if possible, so that its commit time can be compared.
    pub(super) async fn check_history(&self, connection: &mut Connection) -> Result<Request, CdcError> {
        let Some(passed) = self.passed.as_deref() else {
            return Err(CdcError::Gap(
                "the restored state comes from a table snapshot that has no binary log position".to_owned(),
            ));
        };
        let [uuid, gtid_mode] = connection.first("SELECT @@server_uuid, @@gtid_mode").await?;
        match FileOffset::end_of(passed) {
            Some(end) if end.server == parse_uuid(&uuid)? => {
                // Once GTIDs are on, the server refuses to send a transaction that has none.
                let last = self.last.as_ref().filter(|_| gtid_mode != "ON").and_then(|last| FileOffset::of(&last.gtid));
                self.check_files(end, last, connection).await
            }
            Some(_) => Err(CdcError::setup(
                "the job's position is an offset in the binary log of another server, because the job began without GTIDs",
                "connect to that server, or empty the job's sinks and start it without state; with gtid_mode=ON, a new job \
                 can follow a failover",
            ).of_other_server()),
            None if gtid_mode == "ON" => self.check_gtids(passed, connection).await.map(Request::Omitting),
            None => {
                Err(CdcError::setup("the job's position is a set of GTIDs", "configure the server with gtid_mode=ON").of_other_server())
            }
        }
    }

    async fn check_files(
        &self,
        end: FileOffset,
        last: Option<FileOffset>,
        connection: &mut Connection,
    ) -> Result<Request, CdcError> {
        let files = position::files(connection, end.server).await?;
        let file_of = |point: FileOffset| files.iter().find(|(size, _)| size.file == point.file);
        let partial = self.partial.as_ref().and_then(|(partial, _)| FileOffset::of(&partial.gtid));
        let inside_partial = partial.map(|start| FileOffset { offset: start.offset + 1, ..start });
        let is_lost = |point: &FileOffset| match file_of(*point) {
            Some((size, _)) => size.offset < point.offset,
            None => files.iter().all(|(size, _)| size.file < point.file),
        };
        let seen = [Some(end), inside_partial, self.ranges.last_position().and_then(FileOffset::end_of)];
        if let Some(point) = seen.into_iter().flatten().find(is_lost) {
            return Err(CdcError::Gap(format!(
                "the server has lost a part of its binary log, which the job has read up to {point}"
            )));
        }
        let request = |start| Some(Request::From(start, file_of(start)?.1.clone()));
        last.and_then(request).or_else(|| request(end)).ok_or_else(|| purged(format_args!("from {end}")))
    }

    /// Returns the transactions that the server need not send.
    async fn check_gtids(&self, passed: &GtidSet, connection: &mut Connection) -> Result<GtidSet, CdcError> {
        let last = GtidSet::from_iter(self.last.iter().map(|last| &last.gtid));
        let partial = GtidSet::from_iter(self.partial.iter().map(|(partial, _)| &partial.gtid));
        let seen = format!("{passed},{partial},{}", self.ranges.last_position().unwrap_or(passed));
        connection.execute(&format!("DO WAIT_FOR_EXECUTED_GTID_SET('{seen}', {})", COMMIT_WAIT.as_secs())).await?;
        let query = format!(
            "SELECT GTID_SUBTRACT('{seen}', @@GLOBAL.gtid_executed), GTID_SUBTRACT(@@GLOBAL.gtid_purged, '{passed}'), \
             GTID_SUBTRACT('{passed}', GTID_SUBTRACT('{last}', @@GLOBAL.gtid_purged))"
        );
        match connection.first(&query).await? {
            [lacking, _, _] if !lacking.is_empty() => Err(CdcError::setup(
                format!("the server lacks the transactions {lacking}, which the job has already read"),
                "resume the job once this server has caught up; if the transactions are lost, empty the job's sinks \
                 and start it without state",
            )
            .of_other_server()),
            [_, unread, _] if !unread.is_empty() => Err(purged(unread)),
            [_, _, omitted] => GtidSet::parse(&omitted),
        }
    }
}

fn purged(transactions: impl Display) -> CdcError {
    CdcError::Gap(format!(
        "the unread transactions {transactions} were purged from the binary log; raise `binlog_expire_logs_seconds` \
         to prevent this in future"
    ))
}

pub(super) fn changed_type(column: &str) -> CdcError {
    CdcError::Gap(format!("the column `{column}` has changed its type"))
}
