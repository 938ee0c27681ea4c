//! Reads the binary log as a replica does. The log has only committed transactions, so only XA transactions are buffered.

use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::time::{Duration, Instant};

use futures_util::{FutureExt, TryStreamExt};
use mysql_async::binlog::EventFlags;
use mysql_async::binlog::events::{Event, EventData, RowsEventData};
use mysql_async::{BinlogStream, BinlogStreamRequest};

use super::catalog::{Catalog, IGNORE_CASCADES};
use super::gtid::{Gtid, GtidSet};
use super::layout::{Images, Layout};
use super::state::{State, Transaction};
use super::statement::Effect;
use super::{CdcSource, key, unreadable};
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

/// Requests all transactions but `omitted`.
pub(super) async fn open(mut connection: Connection, omitted: &GtidSet) -> Result<BinlogStream, Failure> {
    connection.execute(SETUP).await?;
    let server_id = RandomState::new().hash_one(()) as u32 | 1 << 30;
    let request = BinlogStreamRequest::new(server_id).with_gtid().with_gtid_set(omitted.to_request());
    wait(ANSWER_TIMEOUT, Box::pin(connection.client.get_binlog_stream(request))).await
}

pub(super) async fn read(
    source: &CdcSource,
    catalog: &Catalog,
    mut connection: Connection,
    state: State,
    feed: &mut Feed<State>,
) -> Result<(), CdcError> {
    let omitted = state.check_history(&mut connection).await?;
    let mut events = open(connection, &omitted).await?;
    let images = Images::new(source, catalog);
    let mut log = Log {
        source,
        catalog,
        state,
        open: None,
        table_id: None,
        table_map: Vec::new(),
        layout: Layout::default(),
        images,
        comparer: None,
    };
    let (mut sent, mut pacer) = (Instant::now(), Pacer::new(Pacer::TCP_INTERVAL));
    loop {
        let ready = events.try_next().now_or_never();
        if ready.is_none() || feed.is_full() || sent.elapsed() > SEND_INTERVAL {
            feed.send(&log.state).await;
            sent = Instant::now();
        }
        let event = match ready {
            Some(event) => event.map_err(Failure::from),
            None => {
                pacer.pause();
                wait(ANSWER_TIMEOUT, events.try_next()).await
            }
        };
        match event {
            Ok(Some(event)) => log.apply(&event, feed).await?,
            Ok(None) => return Err(CdcError::unavailable("the server has closed the binary log stream")),
            Err(Failure::Refused { code: 1236, message, .. }) if message.contains("anonymous") => {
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

fn without_gtid() -> CdcError {
    CdcError::Gap(
        "a transaction was logged without gtid_mode=ON, which CDC requires; set it on the MySQL \
        server"
            .to_owned(),
    )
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
}

struct Log<'a> {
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
    comparer: Option<Connection>,
}

impl Log<'_> {
    async fn apply(&mut self, event: &Event, feed: &mut Feed<State>) -> Result<(), CdcError> {
        let is_new = self.open.as_ref().is_some_and(|open| !open.is_repeated);
        match event.read_data().map_err(unreadable)? {
            Some(EventData::GtidEvent(event)) => {
                self.begin(Transaction { gtid: Gtid::of(&event), commit_us: event.original_commit_timestamp() })?
            }
            Some(EventData::XidEvent(_)) => self.commit(),
            // The first byte is the flag of `ONE PHASE`.
            Some(EventData::XaPrepareLogEvent(data)) => self.end_xa(data.first() == Some(&1), feed).await?,
            Some(EventData::QueryEvent(event)) => self.statement(&event.schema(), &event.query()).await?,
            Some(EventData::ExecuteLoadQueryEvent(event)) => self.statement(&event.schema(), &event.query()).await?,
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
                _ => self.emit(&rows, feed).await?,
            },
            Some(EventData::AnonymousGtidEvent(_)) => return Err(without_gtid()),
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

    fn begin(&mut self, id: Transaction) -> Result<(), CdcError> {
        let State { last, partial, passed, .. } = &self.state;
        if last.iter().chain(partial.iter().map(|(known, _)| known)).any(|known| known.gtid == id.gtid && *known != id)
        {
            let problem = "the server has lost transactions that were already read, and has reused their GTIDs";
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
        });
        unfinished.map_or(Ok(()), |_| Err(unreadable("a transaction has no end event")))
    }

    fn commit(&mut self) {
        self.table_id = None;
        if let Some(open) = self.open.take().filter(|open| !open.is_repeated) {
            self.state.pass(open.id);
        }
        self.comparer.take_if(|_| self.state.ranges.is_passed());
    }

    async fn end_xa(&mut self, is_committed: bool, feed: &mut Feed<State>) -> Result<(), CdcError> {
        let held = self.open.as_mut().map(|open| mem::take(&mut open.held)).unwrap_or_default();
        if !is_committed && !held.is_empty() {
            return Err(CdcError::Gap(
                "a prepared XA transaction has changed the table, and the CDC source supports only XA COMMIT … ONE PHASE".to_owned(),
            ));
        }
        for rows in held {
            self.emit(&rows, feed).await?;
            if feed.is_full() {
                feed.send(&self.state).await;
            }
        }
        self.commit();
        Ok(())
    }

    async fn statement(&mut self, database: &str, text: &str) -> Result<(), CdcError> {
        let open = self.open.as_mut().ok_or_else(|| unreadable("it has a statement outside a transaction"))?;
        match text {
            "BEGIN" => open.boundary = Boundary::Begin,
            _ if text.starts_with("XA START") => open.boundary = Boundary::XaStart,
            // The server logs rows that were rolled back if the transaction has also changed a non-transactional table.
            _ if text.starts_with("ROLLBACK") && (open.images > 0 || !open.held.is_empty()) => {
                return Err(CdcError::Gap(
                    "a transaction has rolled back rows that are in the binary log and were \
                    already read"
                        .to_owned(),
                ));
            }
            _ if open.is_repeated => {}
            _ => match self.catalog.watched.effect(database, text) {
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
                }
                Effect::None | Effect::Truncated => {}
            },
        }
        if open.boundary == Boundary::Statement || matches!(text, "COMMIT" | "ROLLBACK") {
            self.commit();
        }
        Ok(())
    }

    async fn emit(&mut self, event: &RowsEventData<'_>, feed: &mut Feed<State>) -> Result<(), CdcError> {
        let Self { source, catalog, state, open: Some(open), layout, images, comparer, .. } = self else {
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
            is_unseen = match (key::compare_locally(catalog, &keys, bound), comparer) {
                (Some(results), _) => results,
                (None, Some(connection)) => key::compare(connection, catalog, &keys, bound).await?,
                (None, absent) => {
                    key::compare(absent.insert(Box::pin(source.connect()).await?), catalog, &keys, bound).await?
                }
            };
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
                feed.push(kind, Some((open.id.commit_us / 1000) as i64), images.emitted(row));
            }
        }
        open.images += images.len() as u64;
        state.partial = Some((open.id.clone(), open.images.max(behind)));
        Ok(())
    }
}
