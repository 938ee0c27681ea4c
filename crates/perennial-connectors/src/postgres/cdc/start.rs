//! The start of a connection attempt: checks the tables that resume, and creates the publications and the slot for new ones.

use std::sync::Arc;

use super::capture::Capture;
use super::catalog::Table;
use super::connection::Connection;
use super::reader::PostgresReader;
use super::slot::{self, Claim, ServerLog, Slot};
use super::state::{LogIdentity, State};
use super::{Settings, publication, unlogged};
use crate::cdc::{CdcError, InTable, Progress, Ranges, Reader, StartupMode};

/// The two connections of an attempt, and its slot.
pub(super) struct Start<'a> {
    pub(super) reader: &'a PostgresReader,
    pub(super) control: &'a mut Connection,
    pub(super) replication: &'a mut Connection,
    pub(super) slot: &'a str,
    /// See [`crate::cdc::Feed::has_created_slot`].
    pub(super) has_created_slot: &'a mut bool,
}

impl Start<'_> {
    /// A new table gets its position with its snapshot.
    pub(super) async fn run(mut self, tables: &[Progress<State>], claim: &Claim<'_>) -> Result<Vec<Capture>, CdcError> {
        let server = ServerLog::identify(self.replication).await?;
        let states = Vec::from_iter(tables.iter().flat_map(|it| &it.state));
        if states.is_empty() {
            claim.check_sole(self.control).await?;
        } else {
            self.check_log(&server, &states).await?;
        }
        let mut captures = Vec::new();
        for progress @ Progress { table: source, state, .. } in tables {
            let settings = self.reader.settings(progress);
            let table = match state {
                Some(state) => resume(self.reader, self.control, &settings, state).await,
                // A verification reads a table a second time, and must not demand more of it than the first reading does.
                None if tables.iter().any(|it| it.table.id == source.id && it.state.is_some()) => {
                    Table::load(self.control, &settings, None).await
                }
                None => validate(self.reader, self.control, &settings).await,
            };
            captures.push(Capture::new(source, settings, table.in_table(&source.id)?, state.as_ref()));
        }
        publication::check_partitions(self.control, &captures).await?;
        let new = Vec::from_iter(captures.iter().filter(|capture| !capture.has_begun()));
        if !new.is_empty() {
            self.create(&new, states.is_empty()).await?;
        }
        if self.reader.slot.is_failover && self.reader.slot.name.is_some() {
            slot::enable_failover(self.control, self.replication, self.slot).await?;
        }
        for Capture { settings, table, state, .. } in &captures {
            let known = state.borrow().log.as_ref().map(|log| log.publication.clone());
            let publication = match known {
                Some(known) => known,
                None => publication::version(self.control, settings, table.identity.oid).await?,
            };
            let log = LogIdentity { system: server.system.clone(), timeline: server.timeline, publication };
            state.borrow_mut().log = Some(Arc::new(log));
        }
        Ok(captures)
    }

    /// Checks that the server has all of the log after these states.
    async fn check_log(&mut self, server: &ServerLog, states: &[&State]) -> Result<(), CdcError> {
        for state in states {
            let (Some(log), Some(_)) = (&state.log, &self.reader.slot.name) else {
                return Err(CdcError::setup(
                    "reading was interrupted, and no permanent replication slot has retained the write-ahead log",
                    "start the job again without state",
                ));
            };
            server.check(self.replication, log, state.horizon()).await?;
        }
        let earliest = states.iter().map(|state| state.position.lsn).min().unwrap_or_default();
        Slot::require(self.control, self.slot, earliest).await?.check_free()
    }

    /// Creates publications and the slot, in this order: decoding looks a publication up as of each change.
    async fn create(&mut self, new: &[&Capture], are_all_new: bool) -> Result<(), CdcError> {
        let Self { reader, control, replication, slot: name, has_created_slot } = self;
        let existing = Slot::find(control, name).await?;
        let takes_snapshot = !are_all_new || new.iter().any(|it| it.settings.mode == StartupMode::Initial);
        // A temporary slot would not survive the reconnection that joins tables with different positions.
        let is_at_slot = |capture: &&Capture| {
            capture.settings.mode == StartupMode::LatestOffset
                && are_all_new
                && (reader.slot.name.is_some() || !takes_snapshot)
        };
        let at_slot = Vec::from_iter(new.iter().copied().filter(is_at_slot));
        match slot::check_capacity(control, u8::from(existing.is_none()) + u8::from(takes_snapshot)).await {
            // A running job waits for a free slot.
            Err(error @ CdcError::Setup { .. }) if !are_all_new => return Err(CdcError::unavailable(error)),
            checked => checked?,
        }
        if existing.is_some() && !publication::prepare(control, &at_slot).await?.is_empty() {
            let problem = format!(
                "the replication slot `{name}` would be older than its publication, which does not exist yet; \
                 PostgreSQL needs the publication to be created first"
            );
            return Err(CdcError::setup(problem, format!("run {}", slot::drop_statement(name))));
        }
        for statement in publication::prepare(control, new).await? {
            control.execute(&statement).await?;
        }
        let options = match reader.slot.name {
            None => "TEMPORARY LOGICAL pgoutput NOEXPORT_SNAPSHOT",
            Some(_) if reader.slot.is_failover => "LOGICAL pgoutput (SNAPSHOT 'nothing', FAILOVER)",
            Some(_) => "LOGICAL pgoutput NOEXPORT_SNAPSHOT",
        };
        let lsn = match existing {
            Some(slot) => slot.check_free().and_then(|()| slot.confirmed())?,
            None => {
                // Without a snapshot, a restart before the first checkpoint needs the slot's position.
                **has_created_slot = at_slot.is_empty();
                slot::create(replication, name, options).await?
            }
        };
        for capture in at_slot {
            let state = &mut *capture.state.borrow_mut();
            (state.position.lsn, state.ranges) = (lsn, Ranges::skipped());
        }
        Ok(())
    }
}

/// Checks a new table, before anything is created.
pub(super) async fn validate(
    reader: &PostgresReader,
    control: &mut Connection,
    settings: &Settings,
) -> Result<Table, CdcError> {
    let table = Table::load(control, settings, None).await?;
    table.check_children(control, &reader.selections).await?;
    if settings.mode != StartupMode::LatestOffset {
        control.execute(&format!("{} LIMIT 0", table.select(settings, None))).await?;
    }
    if reader.reads_log() {
        table.check_logged()?;
        table.check_replica_identity(settings)?;
        if reader.slot.is_failover && table.server_version < 17 {
            return Err(CdcError::setup(
                "failover slots need PostgreSQL 17 or later",
                "turn off the source's failover slot option",
            ));
        }
    }
    Ok(table)
}

/// Checks that no change of the table after `state` is missing from the log. Creates nothing.
async fn resume(
    reader: &PostgresReader,
    control: &mut Connection,
    settings: &Settings,
    state: &State,
) -> Result<Table, CdcError> {
    let table = Table::load(control, settings, Some(&state.table)).await?;
    table.check_logged()?;
    table.check_children(control, &reader.selections).await?;
    if let Some(log) = &state.log {
        publication::check_version(control, settings, state.table.oid, &log.publication).await?;
    }
    unlogged::check(control, settings, &state.table, &state.versions, &table).await?;
    Ok(table)
}
