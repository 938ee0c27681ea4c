//! One connection attempt: checks, then the snapshots, then the stream, with a monitor beside both.

use perennial_types::{JobGraph, ReplicationSlot};
use tokio::sync::Mutex;
use tokio_postgres::Config;

use super::capture::{self, Capture};
use super::catalog::{self, Table};
use super::connection::Connection;
use super::login::{Purpose, connect};
use super::slot::{self, Retention, ServerLog, Slot};
use super::start::{self, Start};
use super::state::State;
use super::{Settings, SlotSettings, monitor, publication, snapshot, stream};
use crate::cdc::{Attempt, CdcError, Feed, InTable, NameFilter, Progress, Reader, Selection, StartupMode, TableId};
use crate::postgres::address;

pub(super) struct PostgresReader {
    pub(super) config: Config,
    pub(super) slot: SlotSettings,
    pub(super) selections: Vec<Selection>,
    /// For each selection.
    pub(super) outputs: Vec<Settings>,
}

impl PostgresReader {
    /// The slot that it advances, unless that is temporary.
    pub(super) fn permanent_slot(&self) -> Option<ReplicationSlot> {
        let name = self.slot.name.as_ref().filter(|_| self.reads_log())?;
        let mut slot = ReplicationSlot::new(name, address::servers(&self.config), self.slot.commit_delay as u64);
        slot.is_replaceable = self.repairs_all();
        Some(slot)
    }

    /// Whether it can continue without the log that its slot has lost.
    fn repairs_all(&self) -> bool {
        self.selections.iter().all(Selection::is_upsert)
    }

    pub(super) fn settings(&self, Progress { table, integrity, .. }: &Progress<State>) -> Settings {
        let TableId { output, schema, name } = table.id.clone();
        let settings = self.outputs.get(output).cloned().unwrap_or_default();
        let is_upsert = self.selections.get(output).is_some_and(Selection::is_upsert);
        Settings {
            schema,
            table: name,
            mode: table.startup_mode(settings.mode),
            is_upsert,
            integrity: *integrity,
            ..settings
        }
    }

    /// Connects to the first host that is a primary. A snapshot alone can also be read from a standby.
    async fn find_server(&self) -> Result<(Config, Connection), CdcError> {
        let mut failure = CdcError::unavailable(
            "the server is a standby, but changes can only be read from the \
            primary",
        );
        for host in address::by_host(&self.config) {
            match connect(&host, Purpose::Queries).await {
                Ok(mut connection) => {
                    if !self.reads_log() || !connection.is_true("pg_is_in_recovery()").await? {
                        return Ok((host, connection));
                    }
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn connect_for_log(host: &Config, control: &mut Connection) -> Result<Connection, CdcError> {
        if !control.is_true("current_setting('wal_level') = 'logical'").await? {
            let remedy = "run ALTER SYSTEM SET wal_level = logical, and restart the server";
            return Err(CdcError::setup("logical decoding is disabled", remedy));
        }
        connect(host, Purpose::Replication).await
    }

    /// The bytes of log that the slot retains, or `None` if it does not exist.
    pub(super) async fn inspect_slot(&self, name: &str, drops: bool) -> Result<Option<u64>, CdcError> {
        let (_, mut control) = self.find_server().await?;
        if drops {
            slot::await_release(&mut control, name).await?;
            slot::drop_if_unused(&mut control, name).await?;
        }
        slot::retained_bytes(&mut control, name).await
    }

    async fn read_only_snapshot(&self, feed: &mut Feed<State>) -> Result<(), CdcError> {
        let (host, control) = self.find_server().await?;
        let mut connection = connect(&host, Purpose::Queries).await?;
        let mut captures = Vec::new();
        for progress @ Progress { table: source, state, .. } in feed.tables.iter() {
            let settings = self.settings(progress);
            let table = Table::load(&mut connection, &settings, state.as_ref().map(|state| &*state.table)).await;
            let table = table.in_table(&source.id)?;
            table.check_children(&mut connection, &self.selections).await.in_table(&source.id)?;
            captures.push(Capture::new(source, settings, table, state.as_ref()));
        }
        capture::send(&captures, feed).await;
        snapshot::read(&captures, &mut connection, &Mutex::new(control), feed).await
    }

    /// Without a snapshot, a new job would start at the slot's position and meet the same change.
    fn advise_dropping_slot(&self, error: CdcError, slot: &str) -> CdcError {
        let (table, mut error) = error.split();
        if let CdcError::Gap(problem) | CdcError::Truncated(problem) = &mut error
            && self.outputs.iter().any(|settings| settings.mode == StartupMode::LatestOffset)
        {
            *problem += &format!(" (before you start the job without state, run {})", slot::drop_statement(slot));
        }
        match table {
            Some(table) => CdcError::InTable(table.into(), error.into()),
            None => error,
        }
    }
}

impl Reader for PostgresReader {
    type State = State;

    fn selections(&self) -> &[Selection] {
        &self.selections
    }

    fn describe(&self, TableId { schema, name, .. }: &TableId) -> String {
        format!("{schema}.{name} from PostgreSQL at {}", address::describe(&self.config))
    }

    fn reads_log(&self) -> bool {
        self.outputs.iter().all(|settings| settings.mode != StartupMode::Snapshot)
    }

    async fn find_tables(&self, filters: [NameFilter<'_>; 2]) -> Result<Vec<(String, String)>, CdcError> {
        catalog::find_tables(&mut self.find_server().await?.1, filters).await
    }

    async fn check(&self, tables: &[Progress<State>], graph: &JobGraph) -> Result<(), CdcError> {
        let (host, mut control) = self.find_server().await?;
        let mut captures = Vec::new();
        for progress @ Progress { table: source, .. } in tables {
            let settings = self.settings(progress);
            let table = start::validate(self, &mut control, &settings).await.in_table(&source.id)?;
            captures.push(Capture::new(source, settings, table, None));
        }
        if !self.reads_log() {
            return Ok(());
        }
        Self::connect_for_log(&host, &mut control).await?;
        publication::check_partitions(&mut control, &captures).await?;
        // A repair adds a replaced table to its publication, and only the task knows whether it has state.
        let published = Vec::from_iter(captures.iter().filter(|it| !it.settings.is_upsert || !it.table.may_publish));
        publication::prepare(&mut control, &published).await?;
        let Some(own) = self.permanent_slot() else { return Ok(()) };
        match Slot::find(&mut control, &own.name).await {
            Err(CdcError::Gap(_)) if self.repairs_all() => {}
            found => _ = found?,
        }
        let slots = graph.replication_slots().into_iter().filter(|slot| slot.shares_server(&own));
        let names = Vec::from_iter(slots.map(|slot| slot.name));
        let takes_snapshot = self.outputs.iter().any(|settings| settings.mode == StartupMode::Initial);
        slot::check_job_capacity(&mut control, &names, takes_snapshot).await
    }

    async fn check_server(&self, state: &State) -> Result<(), CdcError> {
        let Some(log) = &state.log else { return Ok(()) };
        let mut replication = connect(&self.find_server().await?.0, Purpose::Replication).await?;
        ServerLog::identify(&mut replication).await?.check(&mut replication, log, state.horizon()).await
    }

    async fn read(&self, feed: &mut Feed<State>) -> Result<Attempt, CdcError> {
        if !self.reads_log() {
            return self.read_only_snapshot(feed).await.map(|()| Attempt::Finished);
        }
        if self.slot.name.is_some() && feed.context.task().checkpointing_interval().is_none() {
            let problem = "without checkpoints the replication slot would retain the write-ahead log until the database's disk is full";
            return Err(CdcError::setup(problem, "set execution.checkpointing.interval"));
        }
        let (host, mut control) = self.find_server().await?;
        let mut replication = Self::connect_for_log(&host, &mut control).await?;
        let name = self.slot.name.clone().unwrap_or_else(slot::temporary_name);
        let is_resuming = feed.tables.iter().any(|it| it.state.is_some());
        if !is_resuming && self.repairs_all() {
            slot::drop_if_invalid(&mut control, &name).await?;
        }
        let mut retention = Retention::new(&feed.context);
        if let Some(slot) = Slot::find(&mut control, &name).await? {
            retention.report(&slot);
            let earliest = feed.tables.iter().flat_map(|it| &it.state).map(|state| state.position.lsn).min();
            let is_ahead = earliest.zip(slot.confirmed().ok()).is_some_and(|(own, confirmed)| confirmed > own);
            // Unlike the job's origin, the slot also shows a successor in another cluster.
            if is_ahead && feed.context.origin().is_some() {
                feed.mark_outdated();
            }
        }
        let claim = slot::Claim::take(&mut control, &name, &feed.context).await?;
        slot::await_release(&mut control, &name).await?;
        let (tables, has_created_slot) = (feed.tables.clone(), &mut feed.has_created_slot);
        let start =
            Start { reader: self, control: &mut control, replication: &mut replication, slot: &name, has_created_slot };
        let captures = start.run(&tables, &claim).await?;
        if self.slot.name.is_some() {
            let drop = slot::drop_statement(&name);
            tracing::warn!(
                "the replication slot `{name}` retains the database's log even after this job ends; when the job is \
                 no longer needed, run {drop}"
            );
        }
        Table::use_key_operators(captures.iter().map(|it| &it.table), &mut control).await?;
        let control = Mutex::new(control);
        // A temporary slot would not survive the reconnection.
        let discovers_shards = self.slot.name.is_some() && !feed.is_detached;
        let read = async {
            if is_resuming {
                capture::send(&captures, feed).await;
            }
            let takes_snapshot = captures.iter().any(|it| !it.state.borrow().ranges.is_complete());
            snapshot::read(&captures, &mut replication, &control, feed).await?;
            // The snapshot has filled the session's caches with the present catalog, and the server would decode older changes with it.
            if is_resuming && takes_snapshot {
                capture::send(&captures, feed).await;
                return Ok(Attempt::Reconnect);
            }
            let slot = stream::StreamSlot { name: &name, is_permanent: self.slot.name.is_some() };
            let streamed = stream::read(&captures, &host, replication, &control, slot, feed).await;
            streamed.map_err(|error| self.advise_dropping_slot(error, &name))
        };
        tokio::select! {
            result = read => result,
            result = monitor::run(self, &captures, &control, &name, retention, discovers_shards) => result,
        }
    }

    async fn drop_created_slot(&self) -> Result<(), CdcError> {
        let Some(name) = &self.slot.name else { return Ok(()) };
        self.inspect_slot(name, true).await.map(drop)
    }

    fn commit_delay(&self) -> usize {
        self.slot.commit_delay
    }
}
