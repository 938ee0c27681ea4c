//! One connection attempt: checks, then the snapshot, then the stream, with a monitor beside both.

use std::cell::RefCell;
use std::mem;
use std::time::Duration;

use perennial_types::{JobGraph, ReplicationSlot};
use tokio::sync::Mutex;
use tokio::time::sleep;
use tokio_postgres::Config;

use super::catalog::Table;
use super::connection::Connection;
use super::login::{Purpose, connect};
use super::slot::{self, Retention, ServerLog, Slot};
use super::state::{LogIdentity, Lsn, Position, State};
use super::{Settings, publication, snapshot, stream, unlogged};
use crate::cdc::{CdcError, Feed, Ranges, Reader, StartupMode};
use crate::postgres::address;

const MONITOR_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct PostgresReader {
    pub(super) config: Config,
    pub(super) settings: Settings,
}

/// What the snapshot, the stream and the monitor share.
pub(super) struct Capture<'a> {
    pub(super) settings: &'a Settings,
    pub(super) table: Table,
    pub(super) state: RefCell<State>,
}

impl Capture<'_> {
    pub(super) async fn send(&self, feed: &mut Feed<State>) {
        let state = self.state.borrow().clone();
        feed.send(&state).await;
    }

    /// Watches the catalog and the slot, also under back pressure. Returns only with an error.
    async fn monitor(&self, control: &Mutex<Connection>, name: &str, mut retention: Retention) -> Result<(), CdcError> {
        let mut has_warned = false;
        loop {
            // Copied before the pause: the log can mention a new partition just before queries see it.
            let State { table: known, versions, log, .. } = self.state.borrow().clone();
            sleep(MONITOR_INTERVAL).await;
            let control = &mut *control.lock().await;
            let table = Table::load(control, self.settings, Some(&known)).await?;
            table.check_logged()?;
            unlogged::check(control, self.settings, &known, &versions, &table).await?;
            if let Some(log) = log {
                publication::check_version(control, self.settings, known.oid, &log.publication).await?;
            }
            retention.report(&Slot::require(control, name, Lsn(u64::MAX)).await?);
            match table.check_replica_identity() {
                Err(problem) if !mem::replace(&mut has_warned, true) => tracing::warn!("{problem}"),
                result => has_warned = result.is_err(),
            }
            let state = &mut *self.state.borrow_mut();
            (state.table.columns, state.versions) = (table.identity.columns, table.versions);
            // The next round checks the partitions that the stream has added meanwhile.
            let (current, partitions) = (table.identity.partitions, &mut state.table.partitions);
            partitions.drain(..known.partitions.len());
            partitions.retain(|added| current.iter().all(|it| it.oid != added.oid));
            partitions.extend(current);
        }
    }
}

impl PostgresReader {
    /// The permanent slot that it advances.
    pub(super) fn slot(&self) -> Option<ReplicationSlot> {
        let name = self.settings.slot.as_ref().filter(|_| self.reads_log())?;
        Some(ReplicationSlot::new(name, address::servers(&self.config), self.settings.commit_delay as u64))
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

    /// Checks a new source, before anything is created.
    async fn validate(&self, control: &mut Connection) -> Result<Table, CdcError> {
        let table = Table::load(control, &self.settings, None).await?;
        if self.settings.mode != StartupMode::LatestOffset {
            control.execute(&format!("{} LIMIT 0", table.select(&self.settings, None))).await?;
        }
        if self.reads_log() {
            table.check_logged()?;
            table.check_replica_identity()?;
            if self.settings.is_failover_slot && table.server_version < 17 {
                return Err(CdcError::setup(
                    "failover slots need PostgreSQL 17 or later",
                    "turn off the source's failover slot option",
                ));
            }
        }
        Ok(table)
    }

    /// Creates the publication and the slot, in this order: decoding looks the publication up as of each change.
    async fn start(
        &self,
        control: &mut Connection,
        replication: &mut Connection,
        name: &str,
    ) -> Result<(Table, State), CdcError> {
        let settings = &self.settings;
        let table = self.validate(control).await?;
        let existing = Slot::find(control, name).await?;
        slot::check_capacity(control, u8::from(existing.is_none()) + u8::from(settings.mode == StartupMode::Initial))
            .await?;
        if let Some(create) = publication::check(control, settings, &table).await? {
            if existing.is_some() && settings.mode == StartupMode::LatestOffset {
                let problem = format!(
                    "the replication slot `{name}` would be older than its publication, which does not exist yet; \
                     PostgreSQL needs the publication to be created first"
                );
                return Err(CdcError::setup(problem, format!("run {}", slot::drop_statement(name))));
            }
            control.execute(&create).await?;
        }
        let publication = publication::version(control, settings, table.identity.oid).await?;
        let options = match settings.slot {
            None => "TEMPORARY LOGICAL pgoutput NOEXPORT_SNAPSHOT",
            Some(_) if settings.is_failover_slot => "LOGICAL pgoutput (SNAPSHOT 'nothing', FAILOVER)",
            Some(_) => "LOGICAL pgoutput NOEXPORT_SNAPSHOT",
        };
        let lsn = match existing {
            Some(slot) => slot.check_free().and_then(|()| slot.confirmed())?,
            None => slot::create(replication, name, options).await?,
        };
        let ServerLog { system, timeline, .. } = ServerLog::identify(replication).await?;
        let state = State {
            table: table.identity.clone(),
            log: Some(LogIdentity { system, timeline, publication }),
            position: Position { lsn, changes: 0 },
            ranges: if settings.mode == StartupMode::Initial { Ranges::unread() } else { Ranges::skipped() },
            versions: table.versions.clone(),
        };
        Ok((table, state))
    }

    /// Checks that nothing after `state` is missing. Creates nothing.
    async fn resume(
        &self,
        control: &mut Connection,
        replication: &mut Connection,
        mut state: State,
    ) -> Result<(Table, State), CdcError> {
        let horizon = state.horizon();
        let (Some(log), Some(name)) = (&mut state.log, &self.settings.slot) else {
            return Err(CdcError::setup(
                "reading was interrupted, and no permanent replication slot has retained the write-ahead log",
                "start the job again without state",
            ));
        };
        let server = ServerLog::identify(replication).await?;
        server.check(replication, log, horizon).await?;
        log.timeline = server.timeline;
        Slot::require(control, name, state.position.lsn).await?.check_free()?;
        let table = Table::load(control, &self.settings, Some(&state.table)).await?;
        table.check_logged()?;
        publication::check_version(control, &self.settings, state.table.oid, &log.publication).await?;
        unlogged::check(control, &self.settings, &state.table, &state.versions, &table).await?;
        (state.table, state.versions) = (table.identity.clone(), table.versions.clone());
        Ok((table, state))
    }

    async fn read_only_snapshot(&self, state: Option<State>, feed: &mut Feed<State>) -> Result<(), CdcError> {
        let (host, control) = self.find_server().await?;
        let mut connection = connect(&host, Purpose::Queries).await?;
        let table = Table::load(&mut connection, &self.settings, state.as_ref().map(|state| &state.table)).await?;
        let ranges = state.map_or_else(Ranges::unread, |state| state.ranges);
        let (identity, versions) = (table.identity.clone(), table.versions.clone());
        let state = State { table: identity, log: None, position: Position::default(), ranges, versions };
        let capture = Capture { settings: &self.settings, table, state: state.into() };
        capture.send(feed).await;
        snapshot::read(&capture, &mut connection, &Mutex::new(control), feed).await
    }
}

impl Reader for PostgresReader {
    type State = State;

    fn describe(&self) -> String {
        format!(
            "{}.{} from PostgreSQL at {}",
            self.settings.schema,
            self.settings.table,
            address::describe(&self.config)
        )
    }

    fn reads_log(&self) -> bool {
        self.settings.mode != StartupMode::Snapshot
    }

    async fn check(&self) -> Result<(), CdcError> {
        let (host, mut control) = self.find_server().await?;
        let table = self.validate(&mut control).await?;
        if self.reads_log() {
            Self::connect_for_log(&host, &mut control).await?;
            publication::check(&mut control, &self.settings, &table).await?;
            if let Some(name) = &self.settings.slot {
                Slot::find(&mut control, name).await?;
            }
        }
        Ok(())
    }

    async fn check_job(&self, graph: &JobGraph) -> Result<(), CdcError> {
        let Some(own) = self.slot() else { return Ok(()) };
        let slots = graph.replication_slots().into_iter().filter(|slot| slot.shares_server(&own));
        let names = Vec::from_iter(slots.map(|slot| slot.name));
        let (_, mut control) = self.find_server().await?;
        slot::check_job_capacity(&mut control, &names, self.settings.mode == StartupMode::Initial).await
    }

    async fn read(&self, state: Option<State>, feed: &mut Feed<State>) -> Result<(), CdcError> {
        let settings = &self.settings;
        if !self.reads_log() {
            return self.read_only_snapshot(state, feed).await;
        }
        if settings.slot.is_some() && feed.context.task().checkpointing_interval().is_none() {
            let problem = "without checkpoints the replication slot would retain the write-ahead log until the database's disk is full";
            return Err(CdcError::setup(problem, "set execution.checkpointing.interval"));
        }
        let (host, mut control) = self.find_server().await?;
        let mut replication = Self::connect_for_log(&host, &mut control).await?;
        let name = settings.slot.clone().unwrap_or_else(slot::temporary_name);
        let is_resuming = state.is_some();
        let mut retention = Retention::new(&feed.context);
        Slot::find(&mut control, &name).await?.inspect(|slot| retention.report(slot));
        let claim = slot::Claim::take(&mut control, &name, &feed.context).await?;
        let (table, state) = match state {
            Some(state) => self.resume(&mut control, &mut replication, state).await?,
            None => {
                claim.check_sole(&mut control).await?;
                self.start(&mut control, &mut replication, &name).await?
            }
        };
        if settings.slot.is_some() {
            let drop = slot::drop_statement(&name);
            tracing::warn!(
                "the replication slot `{name}` retains the database's log even after this job ends; when the job is \
                 no longer needed, run {drop}"
            );
        }
        table.use_key_operators(&mut control).await?;
        let (capture, control) = (Capture { settings, table, state: state.into() }, Mutex::new(control));
        let read = async {
            if is_resuming {
                capture.send(feed).await;
            }
            snapshot::read(&capture, &mut replication, &control, feed).await?;
            stream::read(&capture, &host, replication, &control, &name, feed).await.map_err(|mut error| {
                // Without a snapshot, a new job would start at the slot's position and meet the same change.
                if let (CdcError::Gap(problem) | CdcError::Truncated(problem), StartupMode::LatestOffset) =
                    (&mut error, settings.mode)
                {
                    *problem +=
                        &format!(" (before you start the job without state, run {})", slot::drop_statement(&name));
                }
                error
            })
        };
        tokio::select! {
            result = read => result,
            result = capture.monitor(&control, &name, retention) => result,
        }
    }

    fn is_past_snapshot(state: &State) -> bool {
        state.ranges.is_passed()
    }

    fn commit_delay(&self) -> usize {
        self.settings.commit_delay
    }
}
