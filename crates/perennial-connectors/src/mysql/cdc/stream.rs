//! Reads the binary log as a replica does. The log has only committed transactions, so only XA transactions are buffered.

use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::time::{Duration, Instant};

use futures_util::{FutureExt, TryStreamExt};
use mysql_async::binlog::EventFlags;
use mysql_async::binlog::events::{Event, EventData, GtidEvent, RowsEventData};
use mysql_async::{BinlogStream, BinlogStreamRequest};

use super::catalog::{Catalog, IGNORE_CASCADES};
use super::gtid::{FileOffset, Gtid};
use super::key::Comparer;
use super::layout::{Images, Layout};
use super::position::Request;
use super::state::{State, Transaction};
use super::statement::Effect;
use super::{CdcSource, unreadable};
use crate::cdc::{CdcError, ChangeKind, Feed, Filter, Pacer, update_kinds};
use crate::mysql::connection::{ANSWER_TIMEOUT, Connection, wait};
use crate::mysql::error::Failure;

/// Asks for a heartbeat each second. The server disconnects an earlier replica with the same UUID, and compares server ids only without one.
const SETUP: &str = "SET @master_heartbeat_period = 1000000000, @source_heartbeat_period = 1000000000, \
                     @slave_uuid = UUID(), @replica_uuid = UUID()";

/// While the log has a backlog, the position and a batch that is not full are sent this often.
const SEND_INTERVAL: Duration = Duration::from_millis(20);

/// The rows of the captured table that one XA transaction may have.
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

/// Takes what the log has for the captured table.
pub(super) trait Output {
    /// A transaction of any table begins, with its real GTID if it has one.
    fn begin(&mut self, _: Option<&Gtid>) {}

    /// An XA transaction of any table is prepared, or a prepared one ends.
    fn note_two_phases(&mut self) {}

    /// Called before a statement changes the table without row events.
    fn accept_ddl(&self) -> Result<(), CdcError> {
        Ok(())
    }

    fn add(&mut self, kind: ChangeKind, commit_ms: i64, images: &Images<'_>, row: usize) -> Result<(), CdcError>;

    /// Called between the rows of a buffered transaction.
    async fn flush_if_full(&mut self, state: &State);
}

impl Output for Feed<State> {
    fn add(&mut self, kind: ChangeKind, commit_ms: i64, images: &Images<'_>, row: usize) -> Result<(), CdcError> {
        self.push(kind, Some(commit_ms), images.emitted(row));
        Ok(())
    }

    async fn flush_if_full(&mut self, state: &State) {
        if self.is_full() {
            self.send(state).await;
        }
    }
}

pub(super) async fn read(
    source: &CdcSource,
    catalog: &Catalog,
    mut connection: Connection,
    state: State,
    feed: &mut Feed<State>,
) -> Result<(), CdcError> {
    let request = state.check_history(&mut connection).await?;
    let mut log = Log::open(source, catalog, connection, state, &request).await?;
    let (mut sent, mut pacer) = (Instant::now(), Pacer::new(Pacer::TCP_INTERVAL));
    loop {
        let ready = log.events.try_next().now_or_never();
        if ready.is_none() || feed.is_full() || sent.elapsed() > SEND_INTERVAL {
            feed.send(&log.state).await;
            sent = Instant::now();
        }
        let event = match ready {
            Some(event) => event.map_err(Failure::from),
            None => {
                pacer.pause();
                wait(ANSWER_TIMEOUT, log.events.try_next()).await
            }
        };
        match event {
            Ok(Some(event)) => log.apply(&event, feed).await?,
            Ok(None) => return Err(closed()),
            Err(Failure::Refused { code: 1236, message, .. })
                if message.contains("anonymous") && log.cursor.is_none() =>
            {
                return Err(without_gtid());
            }
            Err(Failure::Refused { code: 1236, message, .. }) => {
                // A server that is shutting down fails here, and a purged log gets its own message.
                log.state.check_history(&mut Box::pin(source.connect()).await?).await?;
                let remedy = "resume the job on a server that has the binary log, or empty the job's sinks and start it without state";
                return Err(CdcError::setup(format!("the server cannot send its binary log: {message}"), remedy));
            }
            Err(failure) => return Err(CdcError::unavailable(failure)),
        }
    }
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

fn effect(catalog: &Catalog, database: &str, statement: &str, out: &impl Output) -> Result<Effect, CdcError> {
    match catalog.watched.effect(database, statement) {
        Effect::None => Ok(Effect::None),
        effect => out.accept_ddl().map(|()| effect),
    }
}

/// The id in a statement such as `XA START X'78',X'',1`, which the server writes itself.
fn xid(statement: &str) -> &str {
    statement.split(' ').nth(2).unwrap_or_default()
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
    /// Whether it is behind the source already.
    is_repeated: bool,
    /// Of the captured table, so far.
    images: u64,
    /// The rows of the captured table in an XA transaction, and their size.
    held: Vec<RowsEventData<'static>>,
    held_bytes: usize,
    /// The id of an XA transaction, as the log writes it in all statements.
    xid: String,
}

pub(super) struct Log<'a> {
    events: BinlogStream,
    /// Where the next transaction can begin. None if transactions are named by their GTIDs.
    cursor: Option<FileOffset>,
    source: &'a CdcSource,
    catalog: &'a Catalog,
    state: State,
    open: Option<OpenTransaction>,
    /// The number by which row events refer to the captured table.
    table_id: Option<u64>,
    /// The event from which `layout` was made. Each statement repeats it.
    table_map: Vec<u8>,
    layout: Layout,
    images: Images<'a>,
    /// Compares keys until the ranges of the snapshot are passed.
    comparer: Comparer<'a>,
}

impl<'a> Log<'a> {
    pub(super) async fn open(
        source: &'a CdcSource,
        catalog: &'a Catalog,
        connection: Connection,
        state: State,
        request: &Request,
    ) -> Result<Self, CdcError> {
        Ok(Self {
            events: open(connection, request).await?,
            cursor: if let Request::From(start, _) = request { Some(*start) } else { None },
            source,
            catalog,
            state,
            open: None,
            table_id: None,
            table_map: Vec::new(),
            layout: Layout::default(),
            images: Images::new(source, catalog),
            comparer: Comparer::new(source, catalog),
        })
    }

    /// Reads all transactions before `end`, in a log that was opened at an offset.
    pub(super) async fn read_to(&mut self, end: FileOffset, out: &mut impl Output) -> Result<(), CdcError> {
        let earlier = end.earlier();
        while !self.state.has_passed(&earlier) {
            let event = wait(ANSWER_TIMEOUT, self.events.try_next()).await.map_err(CdcError::unavailable)?;
            self.apply(&event.ok_or_else(closed)?, out).await?;
        }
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
            Some(EventData::QueryEvent(event)) => self.statement(&event.schema(), &event.query(), out).await?,
            Some(EventData::ExecuteLoadQueryEvent(event)) => {
                self.statement(&event.schema(), &event.query(), out).await?
            }
            Some(EventData::TableMapEvent(_) | EventData::RowsEvent(_)) if self.open.is_none() => {
                return Err(unreadable("it has rows outside a transaction"));
            }
            Some(EventData::TableMapEvent(map))
                if is_new && self.catalog.watched.is_table(&map.database_name(), &map.table_name()) =>
            {
                self.table_id = Some(map.table_id());
                if self.table_map != event.data() {
                    (self.layout, self.table_map) =
                        (Layout::new(&map, self.catalog, &self.state)?, event.data().to_vec());
                }
            }
            Some(EventData::RowsEvent(rows)) if self.table_id == Some(rows.table_id()) => match &mut self.open {
                Some(open) if open.boundary == Boundary::XaStart => {
                    open.held_bytes += event.data().len();
                    if open.held_bytes > XA_BYTES_MAX {
                        let problem =
                            format!("an XA transaction has changed more than {} MB of the table", XA_BYTES_MAX >> 20);
                        return Err(CdcError::Gap(problem));
                    }
                    open.held.push(rows.into_owned());
                }
                _ => self.emit(&rows, out).await?,
            },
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

    /// Lets the position follow the log between transactions, so that the files of an idle server may be purged.
    fn move_to(&mut self, cursor: Option<FileOffset>) {
        self.cursor = cursor;
        if let Some(cursor) = cursor.filter(|_| self.open.is_none()) {
            self.state.reach(cursor);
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
        let State { last, partial, passed, .. } = &self.state;
        if last.iter().chain(partial.iter().map(|(known, _)| known)).any(|known| known.gtid == id.gtid && *known != id)
        {
            let problem =
                "the server has lost transactions that were already read, and has reused their GTIDs or offsets";
            return Err(CdcError::Gap(problem.to_owned()));
        }
        let is_repeated = passed.as_ref().is_some_and(|passed| passed.contains(&id.gtid));
        let unfinished = self.open.replace(OpenTransaction {
            id,
            boundary: Boundary::Statement,
            is_repeated,
            images: 0,
            held: Vec::new(),
            held_bytes: 0,
            xid: String::new(),
        });
        unfinished.map_or(Ok(()), |_| Err(unreadable("a transaction has no end event")))
    }

    fn commit(&mut self) {
        self.table_id = None;
        if let Some(open) = self.open.take().filter(|open| !open.is_repeated) {
            self.state.pass(open.id);
        }
        self.move_to(self.cursor);
        if self.state.ranges.is_passed() {
            self.comparer.disconnect();
        }
    }

    async fn end_xa(&mut self, is_committed: bool, out: &mut impl Output) -> Result<(), CdcError> {
        let held = self.open.as_mut().map(|open| mem::take(&mut open.held)).unwrap_or_default();
        if !is_committed && !held.is_empty() {
            return Err(CdcError::Gap(
                "a prepared XA transaction has changed the table, and the CDC source supports only XA COMMIT … ONE PHASE".to_owned(),
            ));
        }
        if let Some(open) = self.open.as_ref().filter(|open| !is_committed && !open.is_repeated) {
            out.note_two_phases();
            if let Some(prepared) = &mut self.state.prepared {
                prepared.push(open.xid.clone());
            }
        }
        for rows in held {
            self.emit(&rows, out).await?;
            out.flush_if_full(&self.state).await;
        }
        self.commit();
        Ok(())
    }

    async fn statement(&mut self, database: &str, text: &str, out: &mut impl Output) -> Result<(), CdcError> {
        let open = self.open.as_mut().ok_or_else(|| unreadable("it has a statement outside a transaction"))?;
        match text {
            "BEGIN" => open.boundary = Boundary::Begin,
            _ if text.starts_with("XA START") => (open.boundary, open.xid) = (Boundary::XaStart, xid(text).to_owned()),
            // The server logs rows that were rolled back if the transaction has also changed a non-transactional table.
            _ if text.starts_with("ROLLBACK") && (open.images > 0 || !open.held.is_empty()) => {
                return Err(CdcError::Gap(
                    "a transaction has rolled back rows that are in the binary log and were \
                    already read"
                        .to_owned(),
                ));
            }
            _ if open.is_repeated => {}
            _ if text.starts_with("XA COMMIT") || text.starts_with("XA ROLLBACK") => {
                out.note_two_phases();
                self.state.end_prepared(xid(text), text.starts_with("XA COMMIT"))?;
            }
            _ => match effect(self.catalog, database, text, out)? {
                Effect::Truncated if !self.source.skips_truncates => {
                    return Err(CdcError::Truncated("the table or one of its partitions was truncated".to_owned()));
                }
                Effect::Unlogged(how) => return Err(CdcError::Gap(how)),
                Effect::Cascades => {
                    let problem = "the table now has a cascading foreign key, whose changes MySQL does not log";
                    let remedy =
                        format!("remove it, empty the job's sinks and start it without state, or {IGNORE_CASCADES}");
                    return Err(CdcError::setup(problem, remedy));
                }
                Effect::Altered => {
                    let read = async { Catalog::read(self.source, &mut self.source.connect().await?).await };
                    let altered = Box::pin(read).await?;
                    self.state.adopt(&altered)?;
                    self.state.alter(text, &altered);
                    self.table_map.clear();
                }
                Effect::None | Effect::Truncated => {}
            },
        }
        if open.boundary == Boundary::Statement || matches!(text, "COMMIT" | "ROLLBACK") {
            self.commit();
        }
        Ok(())
    }

    async fn emit(&mut self, event: &RowsEventData<'_>, out: &mut impl Output) -> Result<(), CdcError> {
        let Self { state, open: Some(open), layout, images, comparer, .. } = self else {
            return Ok(());
        };
        let gap = |problem: &str| Err(CdcError::Gap(problem.to_owned()));
        let behind = match &state.partial {
            _ if matches!(event, RowsEventData::PartialUpdateRowsEvent(_)) => {
                return gap(
                    "a change was logged with binlog_row_value_options=PARTIAL_JSON, and partial JSON updates \
                    are unsupported; set binlog_row_value_options to '' on the MySQL server and in every session",
                );
            }
            Some((id, _)) if *id != open.id => {
                return gap(
                    "this server has logged the table's transactions in a different order than the server that \
                    the job read before",
                );
            }
            Some((_, count)) => *count,
            None => 0,
        };
        layout.decode(event, images)?;
        let filter = state.ranges.filter(|position| position.contains(&open.id.gtid));
        let mut is_unseen = Vec::new();
        if let Filter::UpTo(bound) = filter {
            let keys = Vec::from_iter((0..images.len()).map(|row| images.key(row).map(str::to_owned).collect()));
            is_unseen = comparer.are_at_most(&keys, bound).await?;
        }
        let sides = (event.columns_before_image().is_some(), event.columns_after_image().is_some());
        for row in (behind.saturating_sub(open.images) as usize)..images.len() {
            let kind = match sides {
                (false, _) => ChangeKind::Insert,
                (_, false) => ChangeKind::Delete,
                _ => {
                    let [old, new] = update_kinds(images.key(row).eq(images.key(row ^ 1)));
                    if row % 2 == 0 { old } else { new }
                }
            };
            if filter == Filter::All || is_unseen.get(row) == Some(&true) {
                out.add(kind, (open.id.commit_us / 1000) as i64, images, row)?;
            }
        }
        open.images += images.len() as u64;
        state.partial = Some((open.id.clone(), open.images.max(behind)));
        Ok(())
    }
}
