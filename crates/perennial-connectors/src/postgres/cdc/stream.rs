//! Reads changes from the slot, and tells the server which part of the log it may release.
//!
//! A table whose position is ahead of the others takes no part until the stream has reached that position, and the reader then
//! reconnects. Its publication may be younger than the log before it, and servers before version 18 fail on that.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use postgres_protocol::escape::escape_identifier;
use postgres_protocol::message::frontend::CopyData;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use self::table::{TableStream, Transaction};
use super::capture::{self, Capture};
use super::connection::{Connection, Input, Output, READ_BYTES, malformed};
use super::pgoutput::{self, Message, Relation};
use super::slot::Slot;
use super::state::{Lsn, State};
use crate::cdc::{Attempt, CdcError, Feed, InTable, Pacer, Progress, Tables};

mod table;

/// Far below the session's `wal_sender_timeout`.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// A Unix socket holds only a few hundred changes, so a longer pause would stall the server.
const UNIX_READ_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy)]
pub(super) struct StreamSlot<'a> {
    pub(super) name: &'a str,
    pub(super) is_permanent: bool,
}

pub(super) async fn read(
    captures: &[Capture],
    host: &Config,
    mut replication: Connection,
    control: &Mutex<Connection>,
    slot: StreamSlot<'_>,
    feed: &mut Feed<State>,
) -> Result<Attempt, CdcError> {
    let position = |capture: &Capture| capture.state.borrow().position.lsn;
    let start = captures.iter().map(position).min().unwrap_or_default();
    let end = captures.iter().map(position).filter(|lsn| *lsn > start).min();
    let active = captures.iter().enumerate().filter(|(_, capture)| position(capture) == start);
    let mut tables = Vec::from_iter(active.map(|(index, capture)| TableStream::new(index, capture)));
    tables.sort_by_key(TableStream::oid);
    let publications =
        BTreeSet::from_iter(tables.iter().map(|it| escape_identifier(&it.capture.settings.publication())));
    let publications = Vec::from_iter(publications).join(",").replace('\'', "''");
    let options = format!("proto_version '1', publication_names '{publications}'");
    replication.start(&format!("START_REPLICATION SLOT \"{}\" LOGICAL {start} ({options})", slot.name)).await?;
    // `CopyBothResponse`: from now on, nobody else can advance the slot.
    while replication.input.next().await?.0 != b'W' {}
    Slot::require(&mut *control.lock().await, slot.name, start).await?;
    let (committed, received) = (slot.is_permanent.then(|| feed.committed.clone()), &Cell::new(start));
    let mut replay_end = None;
    if feed.is_outdated() {
        let row = control.lock().await.execute("SELECT pg_current_wal_flush_lsn()").await?;
        replay_end = Some(Lsn::parse(&row.concat()).ok_or_else(malformed)?);
    }
    let mut stream =
        Stream { captures, tables, control, feed, received, end, replay_end, transaction: None, described: None };
    let is_tcp = matches!(host.get_hosts(), [] | [Host::Tcp(_)]);
    let pacer = Pacer::new(if is_tcp { Pacer::TCP_INTERVAL } else { UNIX_READ_INTERVAL });
    tokio::select! {
        result = stream.run(replication.input, pacer) => result,
        result = report_status(captures, replication.output, received, committed) => result,
    }
}

/// The position before which a checkpoint needs no log. After a repair of all its tables, its positions may be of another server.
fn releasable(committed: &[Progress<State>], captures: &[Capture]) -> Option<Lsn> {
    let is_current = |Progress { table, state, .. }: &Progress<State>| {
        state.is_some() && captures.iter().any(|it| it.source.generation == table.generation)
    };
    let earliest = committed.iter().flat_map(|it| &it.state).map(|state| state.position.lsn).min();
    earliest.filter(|_| committed.iter().any(is_current))
}

/// Runs beside the stream, since the server disconnects a reader that is silent under back pressure. Returns only with an error.
async fn report_status(
    captures: &[Capture],
    mut output: Output,
    received: &Cell<Lsn>,
    committed: Option<watch::Receiver<Tables<State>>>,
) -> Result<Attempt, CdcError> {
    let mut confirmed = None;
    loop {
        let received = received.get();
        let releasable = committed.as_ref().map_or(Some(received), |tables| releasable(&tables.borrow(), captures));
        let confirmation = releasable.filter(|_| releasable > confirmed).map(|lsn| pgoutput::status(lsn, lsn));
        confirmed = confirmed.max(releasable);
        // The last status has no flushed position. Otherwise the server would wait for our checkpoints at its shutdown, and with
        // `synchronous_standby_names = '*'` at every commit.
        let mut statuses = confirmation.into_iter().chain([pgoutput::status(received, Lsn::default())]);
        output
            .send(|bytes| statuses.try_for_each(|status| CopyData::new(status.as_slice()).map(|it| it.write(bytes))))
            .await?;
        sleep(STATUS_INTERVAL).await;
    }
}

struct Stream<'a> {
    captures: &'a [Capture],
    /// The tables that take part, sorted by OID.
    tables: Vec<TableStream<'a>>,
    control: &'a Mutex<Connection>,
    feed: &'a mut Feed<State>,
    /// All transactions that committed before it have been read.
    received: &'a Cell<Lsn>,
    /// Where the next table joins.
    end: Option<Lsn>,
    /// For an outdated feed, the end of the log when the stream began.
    replay_end: Option<Lsn>,
    transaction: Option<Transaction>,
    /// The table that the previous message has described. A partition is described right after its root.
    described: Option<u32>,
}

/// The streams of the table with this OID.
fn streams_of<'t, 'a>(tables: &'t mut [TableStream<'a>], oid: u32) -> impl Iterator<Item = &'t mut TableStream<'a>> {
    let first = tables.partition_point(|table| table.oid() < oid);
    tables.iter_mut().skip(first).take_while(move |table| table.oid() == oid)
}

impl Stream<'_> {
    async fn run(&mut self, mut input: Input, mut pacer: Pacer) -> Result<Attempt, CdcError> {
        let mut is_drained = false;
        loop {
            while let Some((tag, body)) = input.buffered()? {
                match tag {
                    b'd' => self.apply(pgoutput::parse(&body).ok_or_else(malformed)?).await?,
                    b'c' | b'C' => return Err(CdcError::unavailable("the server has closed the replication stream")),
                    _ => {}
                }
                if Some(self.received.get()) == self.end {
                    self.send().await;
                    return Ok(Attempt::Reconnect);
                }
                if self.feed.is_due(self.transaction.is_some()) {
                    self.send().await;
                }
            }
            self.send().await;
            if is_drained {
                pacer.pause();
            }
            is_drained = input.receive().await? < READ_BYTES;
        }
    }

    async fn send(&mut self) {
        self.tables.iter().for_each(|table| table.capture.state.borrow_mut().reach(self.received.get()));
        if self.replay_end.take_if(|end| self.received.get() >= *end).is_some() {
            self.feed.catch_up();
        }
        capture::send(self.captures, self.feed).await;
    }

    fn receive(&self, lsn: Lsn) {
        self.received.set(self.received.get().max(self.end.map_or(lsn, |end| end.min(lsn))));
    }

    async fn apply(&mut self, message: Message<'_>) -> Result<(), CdcError> {
        match message {
            Message::Begin { commit, commit_ms } => {
                self.transaction = Some(Transaction { commit, commit_ms });
                self.receive(commit);
            }
            Message::Commit { end } => {
                self.transaction = None;
                self.receive(end);
            }
            Message::Keepalive(lsn) if self.transaction.is_none() => self.receive(lsn),
            Message::Relation(relation) => self.describe(&relation)?,
            Message::Change(change) => {
                self.described = None;
                let transaction = self.transaction.ok_or_else(malformed)?;
                for table in streams_of(&mut self.tables, change.table) {
                    let applied = table.change(&change, transaction, self.control, self.feed).await;
                    applied.in_table(&table.capture.source.id)?;
                }
            }
            Message::Truncate { tables } => {
                self.described = None;
                let mut truncated = self.tables.iter().filter(|it| tables.contains(&it.oid())).map(|it| it.capture);
                if let Some(capture) = truncated.find(|capture| !capture.settings.skips_truncates) {
                    return Err(CdcError::Truncated("the table was truncated".to_owned())).in_table(&capture.source.id);
                }
            }
            Message::Keepalive(_) | Message::Other => {}
        }
        Ok(())
    }

    fn describe(&mut self, relation: &Relation) -> Result<(), CdcError> {
        let is_captured = streams_of(&mut self.tables, relation.oid).next().is_some();
        let root = std::mem::replace(&mut self.described, is_captured.then_some(relation.oid));
        let Some(oid) = self.described.or(root) else { return Ok(()) };
        for table in streams_of(&mut self.tables, oid) {
            let described = if is_captured { table.describe(relation) } else { table.describe_partition(relation) };
            described.in_table(&table.capture.source.id)?;
        }
        Ok(())
    }
}
