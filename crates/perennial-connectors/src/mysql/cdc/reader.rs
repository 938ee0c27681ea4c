//! One connection attempt: checks, then a snapshot of each unread table, then the log for all.

use perennial_types::JobGraph;

use super::catalog::{self, Catalog};
use super::position::{self, Naming};
use super::state::State;
use super::stream::{self, TableLog};
use super::{CdcSource, snapshot};
use crate::cdc::{
    Attempt, CapturedTable, CdcError, Feed, InTable, NameFilter, Progress, Ranges, Reader, Selection, StartupMode,
    TableId, find_shards,
};
use crate::mysql::TableName;
use crate::mysql::connection::Connection;

pub(super) struct MySqlReader {
    /// Has the address of all.
    first: CdcSource,
    outputs: Vec<CdcSource>,
    selections: Vec<Selection>,
}

/// One table during a connection attempt.
pub(super) struct Capture {
    /// Among the tables of the feed.
    pub(super) index: usize,
    pub(super) id: TableId,
    pub(super) source: CdcSource,
    pub(super) catalog: Catalog,
}

fn name_of(id: &TableId) -> TableName {
    TableName { database: Some(id.schema.clone()), table: id.name.clone() }
}

impl MySqlReader {
    /// None without any source.
    pub(super) fn new(outputs: Vec<CdcSource>) -> Option<Self> {
        let select = |CdcSource { table, mode, skips_truncates, options, .. }: &CdcSource| Selection {
            schema: table.name.database.clone().unwrap_or_default(),
            table: table.name.table.clone(),
            columns: table.columns.clone(),
            mode: *mode,
            is_verifiable: !skips_truncates,
            options: options.clone(),
        };
        Some(Self { first: outputs.first()?.clone(), selections: outputs.iter().map(select).collect(), outputs })
    }

    pub(super) async fn connect(&self) -> Result<Connection, CdcError> {
        self.first.connect().await
    }

    /// Opens `connection` if it has a pattern.
    pub(super) async fn has_new_shard(
        &self,
        tables: &[Progress<State>],
        connection: &mut Option<Connection>,
    ) -> Result<bool, CdcError> {
        let find = async |filters: [NameFilter<'_>; 2]| match connection {
            Some(connection) => catalog::find_tables(connection, filters).await,
            None => catalog::find_tables(connection.insert(self.connect().await?), filters).await,
        };
        let shards = find_shards(&self.selections, find).await?;
        Ok(shards.iter().any(|shard| tables.iter().all(|it| it.table.id != *shard)))
    }

    fn source(&self, table: &CapturedTable) -> CdcSource {
        let mut source = self.outputs.get(table.id.output).unwrap_or(&self.first).clone();
        (source.table.name, source.mode) = (name_of(&table.id), table.startup_mode(source.mode));
        source
    }

    /// Reads the catalog, and checks the rights for new tables: a missing one should not be noticed only after a long snapshot.
    async fn load(&self, tables: &[Progress<State>], connection: &mut Connection) -> Result<Vec<Capture>, CdcError> {
        let mut captures: Vec<Capture> = Vec::new();
        for (index, Progress { table, state, .. }) in tables.iter().enumerate() {
            let (id, source) = (table.id.clone(), self.source(table));
            let catalog = Catalog::read(&source, connection).await.in_table(&id)?;
            if state.is_none() {
                catalog::check_rights(&source, &catalog, connection).await.in_table(&id)?;
            }
            captures.push(Capture { index, id, source, catalog });
        }
        if let Some(first) = captures.first().filter(|_| self.reads_log() && tables.iter().any(|it| it.state.is_none()))
        {
            catalog::check_log_right(&first.catalog, self.connect().await?).await?;
        }
        Ok(captures)
    }

    async fn initial_state(&self, capture: &Capture, connection: &mut Connection) -> Result<State, CdcError> {
        let Capture { id, source, catalog, .. } = capture;
        if source.mode != StartupMode::LatestOffset {
            return Ok(State::new(catalog, Ranges::unread(), None));
        }
        tracing::info!("the CDC source for {} starts at the latest offset", self.describe(id));
        let position = position::current(connection, catalog, catalog.naming).await?;
        catalog.confirm(source, connection).await?;
        Ok(State::new(catalog, Ranges::skipped(), Some(position)))
    }
}

impl Reader for MySqlReader {
    type State = State;

    fn selections(&self) -> &[Selection] {
        &self.selections
    }

    fn describe(&self, table: &TableId) -> String {
        format!("{} from {}", name_of(table), self.first.table.address)
    }

    fn reads_log(&self) -> bool {
        self.first.reads_log()
    }

    async fn find_tables(&self, filters: [NameFilter<'_>; 2]) -> Result<Vec<(String, String)>, CdcError> {
        catalog::find_tables(&mut self.connect().await?, filters).await
    }

    async fn check(&self, tables: &[Progress<State>], _: &JobGraph) -> Result<(), CdcError> {
        self.load(tables, &mut self.connect().await?).await.map(drop)
    }

    async fn check_server(&self, state: &State) -> Result<(), CdcError> {
        state.check_history(&mut self.connect().await?).await.map(drop)
    }

    async fn read(&self, feed: &mut Feed<State>) -> Result<Attempt, CdcError> {
        let (tables, mut connection) = (feed.tables.clone(), self.connect().await?);
        let mut captures = self.load(&tables, &mut connection).await?;
        let resumed = || tables.iter().flat_map(|it| &it.state);
        // A new table has to name transactions as the others do.
        let naming: Option<Naming> = resumed().zip(&captures).next().map(|(state, it)| state.naming(&it.catalog));
        let mut states = Vec::new();
        for (capture, Progress { state, .. }) in captures.iter_mut().zip(tables.iter()) {
            capture.catalog.naming = naming.unwrap_or(capture.catalog.naming);
            let mut state = match state {
                Some(state) => state.clone(),
                None => {
                    let state = self.initial_state(capture, &mut connection).await.in_table(&capture.id)?;
                    // A verification reads a table a second time, and compares the text of its values.
                    let mut readings = tables.iter().filter(|it| it.table.id == capture.id);
                    match readings.find_map(|it| it.state.as_ref()) {
                        Some(first) => state.with_types_of(first),
                        None => state,
                    }
                }
            };
            state.adopt(&capture.catalog).in_table(&capture.id)?;
            if state.ranges.is_complete() {
                feed.update(capture.index, state.clone());
            }
            states.push(state);
        }
        // A snapshot may be slow to start, and should delay neither an upgrade nor the first position of a table without one.
        if self.reads_log()
            && feed.tables.iter().any(|it| it.state.is_some())
            && states.iter().any(|state| !state.ranges.is_complete())
        {
            if naming.is_some() {
                stream::check_history(resumed(), &mut connection).await?;
            }
            feed.send().await;
        }
        for (capture, state) in captures.iter().zip(&mut states).filter(|(_, state)| !state.ranges.is_complete()) {
            snapshot::read(capture, &mut connection, state, feed).await.in_table(&capture.id)?;
        }
        if !self.reads_log() {
            return Ok(Attempt::Finished);
        }
        let tables =
            captures.iter().zip(states).map(|(it, state)| TableLog::new(&it.id, &it.source, &it.catalog, state));
        stream::read(self, tables.collect(), connection, feed).await
    }
}
