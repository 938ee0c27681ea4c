//! Reads changes from the slot, and tells the server which part of the log it may release.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use postgres_protocol::escape::escape_identifier;
use postgres_protocol::message::frontend::CopyData;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::connection::{Connection, Input, Output, READ_BYTES, Tuple, malformed, text};
use super::pgoutput::{self, Message, Relation};
use super::reader::Capture;
use super::slot::Slot;
use super::state::{Column, Lsn, Partition, Position, State};
use crate::cdc::{CdcError, ChangeKind, Feed, Filter, Pacer, update_kinds};

/// Far below the session's `wal_sender_timeout`.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// A Unix socket holds only a few hundred changes, so a longer pause would stall the server.
const UNIX_READ_INTERVAL: Duration = Duration::from_millis(1);

/// Returns only with an error.
pub(super) async fn read(
    capture: &Capture<'_>,
    host: &Config,
    mut replication: Connection,
    control: &Mutex<Connection>,
    slot: &str,
    feed: &mut Feed<State>,
) -> Result<(), CdcError> {
    let start = capture.state.borrow().position.lsn;
    let publication = escape_identifier(&capture.settings.publication).replace('\'', "''");
    let options = format!("proto_version '1', publication_names '{publication}'");
    replication.start(&format!("START_REPLICATION SLOT \"{slot}\" LOGICAL {start} ({options})")).await?;
    // `CopyBothResponse`: from now on, nobody else can advance the slot.
    while replication.input.next().await?.0 != b'W' {}
    Slot::require(&mut *control.lock().await, slot, start).await?;
    let committed = feed.committed.clone();
    let mut stream = Stream {
        capture,
        control,
        feed,
        transaction: None,
        columns: None,
        follows_root: false,
        partitions_without_old_rows: BTreeMap::new(),
    };
    let is_tcp = matches!(host.get_hosts(), [] | [Host::Tcp(_)]);
    let pacer = Pacer::new(if is_tcp { Pacer::TCP_INTERVAL } else { UNIX_READ_INTERVAL });
    tokio::select! {
        result = stream.run(replication.input, pacer) => result,
        result = report_status(capture, replication.output, committed) => result,
    }
}

/// Runs beside the stream, since the server disconnects a reader that is silent under back pressure.
async fn report_status(
    capture: &Capture<'_>,
    mut output: Output,
    committed: watch::Receiver<Option<State>>,
) -> Result<(), CdcError> {
    let mut confirmed = None;
    loop {
        let received = capture.state.borrow().position.lsn;
        let releasable = match capture.settings.slot {
            Some(_) => committed.borrow().as_ref().map(|state| state.position.lsn),
            None => Some(received),
        };
        let confirmation = releasable.filter(|_| releasable > confirmed).map(|lsn| pgoutput::status(lsn, lsn));
        confirmed = releasable;
        // The last status has no flushed position. Otherwise the server would wait for our checkpoints at its shutdown, and with
        // `synchronous_standby_names = '*'` at every commit.
        let mut statuses = confirmation.into_iter().chain([pgoutput::status(received, Lsn::default())]);
        output
            .send(|bytes| statuses.try_for_each(|status| CopyData::new(status.as_slice()).map(|it| it.write(bytes))))
            .await?;
        sleep(STATUS_INTERVAL).await;
    }
}

#[derive(Clone, Copy)]
struct Transaction {
    /// After its latest change.
    position: Position,
    commit_ms: i64,
}

struct Stream<'a> {
    capture: &'a Capture<'a>,
    control: &'a Mutex<Connection>,
    feed: &'a mut Feed<State>,
    transaction: Option<Transaction>,
    /// Where the log's rows have the columns that are read, followed by those of the key.
    columns: Option<Vec<usize>>,
    /// Whether the previous message described the table. A partition is described right after its root.
    follows_root: bool,
    /// With the number of columns that their old rows do have.
    partitions_without_old_rows: BTreeMap<u32, usize>,
}

impl Stream<'_> {
    async fn run(&mut self, mut input: Input, mut pacer: Pacer) -> Result<(), CdcError> {
        let mut is_drained = false;
        loop {
            while let Some((tag, body)) = input.buffered()? {
                match tag {
                    b'd' => self.apply(pgoutput::parse(&body).ok_or_else(malformed)?).await?,
                    b'c' | b'C' => return Err(CdcError::unavailable("the server has closed the replication stream")),
                    _ => {}
                }
                if self.feed.is_full() {
                    self.capture.send(self.feed).await;
                }
            }
            self.capture.send(self.feed).await;
            if is_drained {
                pacer.pause();
            }
            is_drained = input.receive().await? < READ_BYTES;
        }
    }

    async fn apply(&mut self, message: Message<'_>) -> Result<(), CdcError> {
        let oid = self.capture.table.identity.oid;
        match message {
            Message::Begin { commit, commit_ms } => {
                self.transaction = Some(Transaction { position: Position { lsn: commit, changes: 0 }, commit_ms });
            }
            Message::Commit { end } => {
                self.transaction = None;
                self.advance(Position { lsn: end, changes: 0 });
            }
            Message::Keepalive(lsn) if self.transaction.is_none() => _ = self.advance(Position { lsn, changes: 0 }),
            Message::Relation(relation) => self.describe(&relation)?,
            Message::Change { table, old, new } if table == oid => {
                self.follows_root = false;
                self.change(old, new).await?;
            }
            Message::PartialChange { table } if table == oid => return Err(missing_old_row()),
            Message::Truncate { tables } if tables.contains(&oid) && !self.capture.settings.skips_truncates => {
                return Err(CdcError::Truncated("the table was truncated".to_owned()));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns false for a position that was already read: the server repeats an interrupted transaction from its start.
    fn advance(&self, position: Position) -> bool {
        let state = &mut *self.capture.state.borrow_mut();
        let is_new = position > state.position;
        state.position = state.position.max(position);
        state.ranges.forget_if(|snapshot| state.position.lsn >= *snapshot);
        is_new
    }

    fn describe(&mut self, relation: &Relation) -> Result<(), CdcError> {
        let table = &mut self.capture.state.borrow_mut().table;
        let follows_root = mem::replace(&mut self.follows_root, relation.oid == table.oid);
        if relation.oid == table.oid {
            let find = |column: &Column| {
                // The log may be behind the catalog or ahead of it. The monitor checks the direction of a change.
                let index = relation.columns.iter().position(|(name, ty)| {
                    *name == column.name && (ty.keeps_text(column.ty) || column.ty.keeps_text(*ty))
                });
                index.ok_or_else(|| missing_column(&column.name))
            };
            self.columns = Some(table.columns.iter().map(find).collect::<Result<_, _>>()?);
        } else if follows_root && self.capture.table.is_partitioned {
            if table.partitions.iter().all(|known| known.oid != relation.oid) {
                table.partitions.push(Partition { oid: relation.oid, version: None });
            }
            match relation.identity_columns {
                Some(count) => self.partitions_without_old_rows.insert(relation.oid, count),
                None => self.partitions_without_old_rows.remove(&relation.oid),
            };
        }
        Ok(())
    }

    async fn change(&mut self, old: Option<Tuple<'_>>, new: Option<Tuple<'_>>) -> Result<(), CdcError> {
        let transaction = self.transaction.as_mut().ok_or_else(malformed)?;
        transaction.position.changes += 1;
        let Transaction { position, commit_ms } = *transaction;
        if !self.advance(position) {
            return Ok(());
        }
        let Capture { settings, table, state } = self.capture;
        let bound = match state.borrow().ranges.filter(|snapshot| position.lsn < *snapshot) {
            Filter::Nothing => return Ok(()),
            Filter::UpTo(key) => Some(key.to_vec()),
            Filter::All => None,
        };
        let columns = self.columns.as_deref().ok_or_else(malformed)?;
        let (read, key) = columns.split_at_checked(settings.columns.len()).ok_or_else(malformed)?;
        // A change does not name its partition, and a partial old row looks like a complete one with nulls.
        if let Some(old) = &old
            && self.partitions_without_old_rows.values().any(|count| old.iter().flatten().count() <= *count)
            && project(old, columns).any(|value| value.is_none())
        {
            return Err(missing_old_row());
        }
        let keeps_key = matches!((&old, &new), (Some(old), Some(new)) if project(old, key).eq(project(new, key)));
        let mut is_emitted = true;
        for (row, kind) in [&old, &new].into_iter().zip(update_kinds(keeps_key)) {
            let Some(row) = row else { continue };
            if let Some(bound) = bound.as_ref().filter(|_| kind != ChangeKind::UpdateAfter) {
                let key = Vec::from_iter(project(row, key).map(text));
                is_emitted = table.is_at_most(&mut *self.control.lock().await, &key, bound).await?;
            }
            if is_emitted {
                self.feed.push(kind, Some(commit_ms), project(row, read));
            }
        }
        Ok(())
    }
}

fn project<'a>(row: &Tuple<'a>, columns: &[usize]) -> impl Iterator<Item = Option<&'a [u8]>> {
    columns.iter().map(|index| row.get(*index).copied().flatten())
}

fn missing_column(name: &str) -> CdcError {
    CdcError::Gap(format!(
        "the column `{name}` was dropped, renamed or given another type (if the column is new, first run the job \
         without the column until the job has caught up)"
    ))
}

fn missing_old_row() -> CdcError {
    CdcError::Gap(
        "a change in the write-ahead log lacks its old row; set REPLICA IDENTITY FULL on the table and all its \
         partitions"
            .to_owned(),
    )
}
