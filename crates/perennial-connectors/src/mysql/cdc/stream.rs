//! Reads the binary log as a replica does. The log has only committed transactions, so only XA transactions are buffered.

mod lookahead;
mod table;

use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt, TryStreamExt};
use mysql_async::binlog::EventFlags;
use mysql_async::binlog::events::{
    Event, EventData, GtidEvent, RowsEventData, StatusVarVal, StatusVars, TableMapEvent,
};
use mysql_async::consts::SqlMode;
use mysql_async::{BinlogStream, BinlogStreamRequest};

pub(super) use self::table::TableLog;
use super::gtid::{FileOffset, Gtid, GtidSet};
use super::layout::Images;
use super::position::{self, Request};
use super::reader::MySqlReader;
use super::state::{State, Transaction};
use super::statement::Statement;
use super::unreadable;
use crate::cdc::{Attempt, CdcError, ChangeKind, Feed, InTable, Integrity, Pacer};
use crate::mysql::connection::{ANSWER_TIMEOUT, Connection, wait};
use crate::mysql::error::Failure;

/// Asks for a heartbeat each second. The server disconnects an earlier replica with the same UUID, and compares server ids only without one.
const SETUP: &str = "SET @master_heartbeat_period = 1000000000, @source_heartbeat_period = 1000000000, \
                     @slave_uuid = UUID(), @replica_uuid = UUID()";

/// While the log has a backlog, the position and a batch that is not full are sent this often.
const SEND_INTERVAL: Duration = Duration::from_millis(20);

/// How often patterns are matched again. The log is no signal for that: it has a new table before the catalog shows it.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);

/// The rows of captured tables that one XA transaction may have.
const XA_BYTES_MAX: usize = 256 << 20;

pub(super) async fn open(mut connection: Connection, request: &Request) -> Result<BinlogStream, Failure> {
    connection.execute(SETUP).await?;
    let replica = BinlogStreamRequest::new(RandomState::new().hash_one(()) as u32 | 1 << 30);
    let request = match request {
        Request::Omitting(omitted) => replica.with_gtid().with_gtid_set(omitted.to_request()),
        Request::From(start, name) if start.offset > u64::from(u32::MAX) => {
            return Err(Failure::Unavailable(format!("the server cannot send `{name}` from an offset above 4 GB")));
        }
        Request::From(start, name) => replica.with_filename(name.as_bytes()).with_pos(start.offset),
    };
    wait(ANSWER_TIMEOUT, Box::pin(connection.client.get_binlog_stream(request))).await
}

/// Takes what the log has for the captured tables.
pub(super) trait Output {
    /// A transaction of any table begins, with its real GTID if it has one.
    fn begin(&mut self, _: Option<&Gtid>) {}

    /// An XA transaction of any table is prepared, or a prepared one ends.
    fn note_two_phases(&mut self) {}

    /// Called before a statement changes a captured table without row events.
    fn accept_ddl(&self) -> Result<(), CdcError> {
        Ok(())
    }

    /// False if only the statements of the log matter.
    fn takes_rows(&self) -> bool {
        true
    }

    /// Of one of the tables of the log. None if its rows do not reach the job.
    fn integrity(&self, _: usize) -> Option<Integrity> {
        None
    }

    /// `table` is an index into the tables of the log.
    fn add(
        &mut self,
        table: usize,
        kind: ChangeKind,
        commit_ms: i64,
        images: &Images<'_>,
        row: usize,
    ) -> Result<(), CdcError>;

    /// Called between the rows of a buffered transaction.
    async fn flush_if_full(&mut self, log: &mut Log<'_>);
}

impl Output for Feed<State> {
    fn integrity(&self, table: usize) -> Option<Integrity> {
        self.tables.get(table).map(|it| it.integrity)
    }

    fn add(
        &mut self,
        table: usize,
        kind: ChangeKind,
        commit_ms: i64,
        images: &Images<'_>,
        row: usize,
    ) -> Result<(), CdcError> {
        self.push(table, kind, Some(commit_ms), images.emitted(row));
        Ok(())
    }

    async fn flush_if_full(&mut self, log: &mut Log<'_>) {
        if self.is_full() {
            log.send(self).await;
        }
    }
}

/// Reads the changes of all tables of the feed. Returns when a pattern matches a new table.
pub(super) async fn read(
    reader: &MySqlReader,
    tables: Vec<TableLog<'_>>,
    mut connection: Connection,
    feed: &mut Feed<State>,
) -> Result<Attempt, CdcError> {
    let request = check_history(tables.iter().map(|table| &table.state), &mut connection).await?;
    // For an outdated feed, the end of the log when the stream began.
    let mut replay_end = None;
    if let Some(TableLog { catalog, state, .. }) = tables.first().filter(|_| feed.is_outdated()) {
        replay_end = Some(position::current(&mut connection, catalog, state.naming(catalog)).await?);
    }
    let mut log = Log::open(tables, connection, &request).await?;
    if log.tables.iter().any(TableLog::is_unconfirmed) {
        // Reading ahead may take longer than an upgrade waits for the first batch.
        log.send(feed).await;
        log.confirm_definitions(feed, TableLog::is_unconfirmed).await?;
    }
    let (mut sent, mut pacer) = (Instant::now(), Pacer::new(Pacer::TCP_INTERVAL));
    let (mut discovered, mut discovery) = (Instant::now(), None);
    loop {
        let ready = log.events.try_next().now_or_never();
        if ready.is_none() || feed.is_due(log.open.is_some()) || sent.elapsed() > SEND_INTERVAL {
            if replay_end.take_if(|end| log.passed.contains_all(end)).is_some() {
                feed.catch_up();
            }
            log.send(feed).await;
            sent = Instant::now();
            if !feed.is_detached && sent.duration_since(discovered) > DISCOVERY_INTERVAL {
                if Box::pin(reader.has_new_shard(&feed.tables, &mut discovery)).await? {
                    return Ok(Attempt::Reconnect);
                }
                discovered = Instant::now();
            }
        }
        let event = match ready {
            Some(event) => event.map_err(Failure::from),
            None => {
                pacer.pause();
                wait(ANSWER_TIMEOUT, log.events.try_next()).await
            }
        };
        match event {
            Ok(Some(event)) => {
                log.apply(&event, feed).await?;
                if log.open.is_none() && log.tables.iter().any(|table| table.is_altered) {
                    log.confirm_definitions(feed, |table| table.is_altered).await?;
                }
            }
            Ok(None) => return Err(closed()),
            Err(Failure::Refused { code: 1236, message, .. })
                if message.contains("anonymous") && log.cursor.is_none() =>
            {
                return Err(without_gtid());
            }
            Err(Failure::Refused { code: 1236, message, .. }) => {
                // A server that is shutting down fails here, and a purged log gets its own message.
                let mut connection = Box::pin(reader.connect()).await?;
                check_history(log.update_states(), &mut connection).await?;
                let remedy = "resume the job on a server that has the binary log, or empty the job's sinks and start it without state";
                return Err(CdcError::setup(format!("the server cannot send its binary log: {message}"), remedy));
            }
            Err(failure) => return Err(CdcError::unavailable(failure)),
        }
    }
}

/// Checks that the server can continue from all these states, and returns what to ask it for.
pub(super) async fn check_history(
    states: impl Iterator<Item = &State>,
    connection: &mut Connection,
) -> Result<Request, CdcError> {
    let mixed = || {
        CdcError::setup(
            "some of the tables have GTIDs as their positions, and others offsets in files",
            "give the two groups different values of 'server-id'",
        )
    };
    let mut request: Option<Request> = None;
    for state in states {
        let own = state.check_history(connection).await?;
        request = Some(match request {
            Some(others) => others.union(own).ok_or_else(mixed)?,
            None => own,
        });
    }
    request.ok_or_else(|| unreadable("no table has a position in it"))
}

fn closed() -> CdcError {
    CdcError::unavailable("the server has closed the binary log stream")
}

fn without_gtid() -> CdcError {
    CdcError::Gap(
        "a transaction was logged without gtid_mode=ON, which a job that began with GTIDs requires; set it on the MySQL \
        server"
            .to_owned(),
    )
}

/// The id in a statement such as `XA START X'78',X'',1`, which the server writes itself.
fn xid(statement: &str) -> &str {
    statement.split(' ').nth(2).unwrap_or_default()
}

/// The `sql_mode` under which the server has parsed a statement.
fn sql_mode(variables: &StatusVars<'_>) -> SqlMode {
    let mode = variables.iter().find_map(|variable| match variable.get_value() {
        Ok(StatusVarVal::SqlMode(mode)) => Some(mode.get()),
        _ => None,
    });
    mode.unwrap_or(SqlMode::empty())
}

#[derive(PartialEq, Eq)]
enum Boundary {
    /// DDL is a transaction of one statement.
    Statement,
    Begin,
    /// Only the last event tells whether an XA transaction is committed, or prepared and may be rolled back later.
    XaStart,
}

struct OpenTransaction {
    id: Transaction,
    boundary: Boundary,
    /// Whether it is behind all tables already.
    is_repeated: bool,
    /// The rows of captured tables in an XA transaction, each with the index of its table, and their size.
    held: Vec<(usize, RowsEventData<'static>)>,
    held_bytes: usize,
    /// The id of an XA transaction, as the log writes it in all statements.
    xid: String,
}

pub(super) struct Log<'a> {
    events: BinlogStream,
    /// Where the next transaction can begin. None if transactions are named by their GTIDs.
    cursor: Option<FileOffset>,
    tables: Vec<TableLog<'a>>,
    /// The transactions that are behind all tables. Their states learn of them only with each batch.
    passed: Arc<GtidSet>,
    /// The latest of them that was read from the log.
    last: Option<Transaction>,
    /// The transactions that the tables had read last, wholly or in part, when the log was opened.
    known: Vec<Transaction>,
    open: Option<OpenTransaction>,
    /// The tables that the open transaction changes: the number by which its row events refer to each, and its index.
    mapped: Vec<(u64, usize)>,
}

impl<'a> Log<'a> {
    pub(super) async fn open(
        tables: Vec<TableLog<'a>>,
        connection: Connection,
        request: &Request,
    ) -> Result<Self, CdcError> {
        let states = || tables.iter().map(|table| &table.state);
        let passed = states().filter_map(|state| state.passed.clone()).reduce(|a, b| Arc::new(a.intersection(&b)));
        let last = states().filter(|state| state.passed == passed).find_map(|state| state.last.clone());
        let partial = states().flat_map(|state| &state.partial).map(|(transaction, _)| transaction);
        let mut known = Vec::from_iter(states().flat_map(|state| &state.last).chain(partial).cloned());
        known.dedup();
        Ok(Self {
            events: open(connection, request).await?,
            cursor: if let Request::From(start, _) = request { Some(*start) } else { None },
            tables,
            passed: passed.unwrap_or_default(),
            last,
            known,
            open: None,
            mapped: Vec::new(),
        })
    }

    /// Reads until all these transactions are passed.
    pub(super) async fn read_to(&mut self, end: &GtidSet, out: &mut impl Output) -> Result<(), CdcError> {
        while !self.passed.contains_all(end) {
            let event = wait(ANSWER_TIMEOUT, self.events.try_next()).await.map_err(CdcError::unavailable)?;
            self.apply(&event.ok_or_else(closed)?, out).await?;
        }
        Ok(())
    }

    fn update_states(&mut self) -> impl Iterator<Item = &State> {
        self.tables.iter_mut().for_each(|table| table.follow(&self.passed, self.last.as_ref()));
        self.tables.iter().map(|table| &table.state)
    }

    async fn send(&mut self, feed: &mut Feed<State>) {
        self.update_states().enumerate().for_each(|(index, state)| feed.update(index, state.clone()));
        feed.send().await;
    }

    /// Sends the result at once, because the server may have dropped this log's connection in the meantime.
    async fn confirm_definitions(
        &mut self,
        feed: &mut Feed<State>,
        is_due: fn(&TableLog<'a>) -> bool,
    ) -> Result<(), CdcError> {
        for table in self.tables.iter_mut().filter(|table| is_due(table)) {
            table.follow(&self.passed, self.last.as_ref());
            Box::pin(lookahead::confirm_definition(table)).await.in_table(table.id)?;
        }
        self.send(feed).await;
        Ok(())
    }

    async fn apply(&mut self, event: &Event, out: &mut impl Output) -> Result<(), CdcError> {
        let is_new = self.open.as_ref().is_some_and(|open| !open.is_repeated);
        match event.read_data().map_err(unreadable)? {
            Some(EventData::GtidEvent(start)) => self.begin(event, &start, Some(Gtid::of(&start)), out)?,
            Some(EventData::AnonymousGtidEvent(start)) => self.begin(event, &start.0, None, out)?,
            Some(EventData::RotateEvent(rotate)) => {
                let next = self.cursor.map(|cursor| FileOffset::new(cursor.server, &rotate.name(), rotate.position()));
                self.move_to(next.transpose()?);
            }
            // The last event of a file's header.
            Some(EventData::PreviousGtidsEvent(_)) => {
                self.move_to(
                    self.cursor.map(|cursor| FileOffset { offset: event.header().log_pos().into(), ..cursor }),
                );
            }
            Some(EventData::XidEvent(_)) => self.commit(),
            // The first byte is the flag of `ONE PHASE`.
            Some(EventData::XaPrepareLogEvent(data)) => self.end_xa(data.first() == Some(&1), out).await?,
            Some(EventData::QueryEvent(event)) => {
                self.statement(&event.schema(), &event.query(), event.status_vars(), out).await?
            }
            Some(EventData::ExecuteLoadQueryEvent(event)) => {
                self.statement(&event.schema(), &event.query(), event.status_vars(), out).await?
            }
            Some(EventData::TableMapEvent(_) | EventData::RowsEvent(_)) if self.open.is_none() => {
                return Err(unreadable("it has rows outside a transaction"));
            }
            Some(EventData::TableMapEvent(map)) if is_new && out.takes_rows() => self.map(&map, event.data())?,
            Some(EventData::RowsEvent(rows)) => self.rows(&rows, event.data().len(), out).await?,
            Some(EventData::IncidentEvent(_)) if is_new || self.open.is_none() => {
                return Err(CdcError::Gap(
                    "the server could not log some changes (its binary log has an incident \
                    event)"
                        .to_owned(),
                ));
            }
            None if !event.header().flags().contains(EventFlags::LOG_EVENT_IGNORABLE_F) => {
                return Err(unreadable(format!("an event has the unknown type {}", event.header().event_type_raw())));
            }
            _ => {}
        }
        Ok(())
    }

    fn map(&mut self, map: &TableMapEvent<'_>, bytes: &[u8]) -> Result<(), CdcError> {
        let Some(open) = &self.open else { return Ok(()) };
        let (database, name) = (map.database_name(), map.table_name());
        for (index, table) in self.tables.iter_mut().enumerate() {
            if table.catalog.watched.is_table(&database, &name) && !table.state.has_passed(&open.id.gtid) {
                table.map(map, bytes).in_table(table.id)?;
                self.mapped.retain(|(_, other)| *other != index);
                self.mapped.push((map.table_id(), index));
            }
        }
        Ok(())
    }

    async fn rows(&mut self, rows: &RowsEventData<'_>, bytes: usize, out: &mut impl Output) -> Result<(), CdcError> {
        let Some(open) = &mut self.open else { return Ok(()) };
        for &(_, index) in self.mapped.iter().filter(|(number, _)| *number == rows.table_id()) {
            let Some(table) = self.tables.get_mut(index) else { continue };
            if open.boundary != Boundary::XaStart {
                table.emit(index, &open.id, rows, out).await.in_table(table.id)?;
                continue;
            }
            open.held_bytes += bytes;
            if open.held_bytes > XA_BYTES_MAX {
                let problem = format!("an XA transaction has changed more than {} MB of the table", XA_BYTES_MAX >> 20);
                return Err(CdcError::Gap(problem)).in_table(table.id);
            }
            open.held.push((index, rows.clone().into_owned()));
        }
        Ok(())
    }

    /// Lets the position follow the log between transactions, so that the files of an idle server may be purged.
    fn move_to(&mut self, cursor: Option<FileOffset>) {
        self.cursor = cursor;
        if let Some(cursor) = cursor.filter(|_| self.open.is_none()) {
            cursor.add_earlier_to(Arc::make_mut(&mut self.passed));
        }
    }

    fn begin(
        &mut self,
        event: &Event,
        start: &GtidEvent,
        gtid: Option<Gtid>,
        out: &mut impl Output,
    ) -> Result<(), CdcError> {
        out.begin(gtid.as_ref());
        let gtid = match &mut self.cursor {
            None => gtid.ok_or_else(without_gtid)?,
            Some(cursor) => {
                // The header has only the low 32 bits of the offset.
                let logged = event.header().log_pos().wrapping_sub(event.header().event_size());
                let skipped = logged.wrapping_sub(cursor.offset as u32);
                if skipped > u32::MAX / 2 || start.tx_length() == 0 {
                    return Err(unreadable(format!("a transaction near {cursor} has a wrong length")));
                }
                let first = FileOffset { offset: cursor.offset + u64::from(skipped), ..*cursor };
                cursor.offset = first.offset.saturating_add(start.tx_length());
                first.gtid()
            }
        };
        let id = Transaction { gtid, commit_us: start.original_commit_timestamp() };
        if self.known.iter().any(|known| known.gtid == id.gtid && *known != id) {
            let problem =
                "the server has lost transactions that were already read, and has reused their GTIDs or offsets";
            return Err(CdcError::Gap(problem.to_owned()));
        }
        let unfinished = self.open.replace(OpenTransaction {
            is_repeated: self.passed.contains(&id.gtid),
            id,
            boundary: Boundary::Statement,
            held: Vec::new(),
            held_bytes: 0,
            xid: String::new(),
        });
        unfinished.map_or(Ok(()), |_| Err(unreadable("a transaction has no end event")))
    }

    fn commit(&mut self) {
        if let Some(open) = self.open.take().filter(|open| !open.is_repeated) {
            for (_, index) in self.mapped.drain(..) {
                self.tables.get_mut(index).into_iter().for_each(|table| table.commit(&open.id));
            }
            Arc::make_mut(&mut self.passed).insert(&open.id.gtid);
            self.last = Some(open.id);
        }
        self.move_to(self.cursor);
    }

    async fn end_xa(&mut self, is_committed: bool, out: &mut impl Output) -> Result<(), CdcError> {
        let Some(open) = &mut self.open else { return Ok(()) };
        let (id, held) = (open.id.clone(), mem::take(&mut open.held));
        if !is_committed && !open.is_repeated {
            if let Some(table) = held.first().and_then(|(index, _)| self.tables.get(*index)) {
                let problem = "a prepared XA transaction has changed the table, and the CDC source supports only XA COMMIT … ONE PHASE";
                return Err(CdcError::Gap(problem.to_owned())).in_table(table.id);
            }
            out.note_two_phases();
            let states = self.tables.iter_mut().map(|table| &mut table.state).filter(|it| !it.has_passed(&id.gtid));
            states.flat_map(|state| &mut state.prepared).for_each(|prepared| prepared.push(open.xid.clone()));
        }
        for (index, rows) in held {
            let Some(table) = self.tables.get_mut(index) else { continue };
            table.emit(index, &id, &rows, out).await.in_table(table.id)?;
            out.flush_if_full(self).await;
        }
        self.commit();
        Ok(())
    }

    async fn statement(
        &mut self,
        database: &str,
        text: &str,
        variables: &StatusVars<'_>,
        out: &mut impl Output,
    ) -> Result<(), CdcError> {
        let open = self.open.as_mut().ok_or_else(|| unreadable("it has a statement outside a transaction"))?;
        match text {
            "BEGIN" => open.boundary = Boundary::Begin,
            _ if text.starts_with("XA START") => (open.boundary, open.xid) = (Boundary::XaStart, xid(text).to_owned()),
            _ if open.is_repeated => {}
            // The server logs rows that were rolled back if the transaction has also changed a non-transactional table.
            _ if text.starts_with("ROLLBACK") => {
                if let Some(table) = self.mapped.first().and_then(|(_, index)| self.tables.get(*index)) {
                    let problem = "a transaction has rolled back rows that are in the binary log and were already read";
                    return Err(CdcError::Gap(problem.to_owned())).in_table(table.id);
                }
            }
            _ => {
                let is_xa_end = text.starts_with("XA COMMIT") || text.starts_with("XA ROLLBACK");
                if is_xa_end {
                    out.note_two_phases();
                }
                let (statement, gtid) = (Statement::new(database, text, sql_mode(variables)), &open.id.gtid);
                for (index, table) in self.tables.iter_mut().enumerate().filter(|(_, it)| !it.state.has_passed(gtid)) {
                    let applied = match is_xa_end {
                        true => table.state.end_prepared(xid(text), text.starts_with("XA COMMIT")),
                        false => table.statement(index, gtid, &statement, out).await,
                    };
                    applied.in_table(table.id)?;
                }
            }
        }
        if open.boundary == Boundary::Statement || matches!(text, "COMMIT" | "ROLLBACK") {
            self.commit();
        }
        Ok(())
    }
}
