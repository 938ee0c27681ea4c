//! Turns the events of one table into its rows.

use std::sync::Arc;

use mysql_async::binlog::events::{RowsEventData, TableMapEvent};

use super::Output;
use crate::cdc::{CdcError, ChangeKind, Filter, TableId, update_kinds};
use crate::mysql::cdc::CdcSource;
use crate::mysql::cdc::catalog::{Catalog, IGNORE_CASCADES};
use crate::mysql::cdc::gtid::GtidSet;
use crate::mysql::cdc::key::Comparer;
use crate::mysql::cdc::layout::{Images, Layout};
use crate::mysql::cdc::state::{State, Transaction};
use crate::mysql::cdc::statement::Effect;

pub(in crate::mysql::cdc) struct TableLog<'a> {
    pub(super) id: &'a TableId,
    source: &'a CdcSource,
    pub(super) catalog: &'a Catalog,
    pub(super) state: State,
    /// The row images of the open transaction so far.
    image_count: u64,
    /// The event from which `layout` was made. Each statement repeats it.
    table_map: Vec<u8>,
    layout: Layout,
    images: Images<'a>,
    /// Compares keys until the ranges of the snapshot are passed.
    comparer: Comparer<'a>,
}

impl<'a> TableLog<'a> {
    pub(in crate::mysql::cdc) fn new(
        id: &'a TableId,
        source: &'a CdcSource,
        catalog: &'a Catalog,
        state: State,
    ) -> Self {
        Self {
            id,
            source,
            catalog,
            state,
            image_count: 0,
            table_map: Vec::new(),
            layout: Layout::default(),
            images: Images::new(source, catalog),
            comparer: Comparer::new(source, catalog),
        }
    }

    /// See [`State::follow`].
    pub(super) fn follow(&mut self, passed: &Arc<GtidSet>, last: Option<&Transaction>) {
        self.state.follow(passed, last);
        if self.state.ranges.is_passed() {
            self.comparer.disconnect();
        }
    }

    /// `bytes` are those of the event.
    pub(super) fn map(&mut self, map: &TableMapEvent<'_>, bytes: &[u8]) -> Result<(), CdcError> {
        if self.table_map != bytes {
            (self.layout, self.table_map) = (Layout::new(map, self.catalog, &self.state)?, bytes.to_vec());
        }
        Ok(())
    }

    pub(super) fn commit(&mut self, transaction: &Transaction) {
        self.image_count = 0;
        self.state.partial.take_if(|(partial, _)| partial == transaction);
    }

    /// `database` is the default of the statement's session.
    pub(super) async fn statement(&mut self, database: &str, text: &str, out: &impl Output) -> Result<(), CdcError> {
        let watched = &self.catalog.watched;
        let effect = watched.effect(database, text);
        if effect != Effect::None {
            out.accept_ddl()?;
        }
        match effect {
            Effect::Truncated if !self.source.skips_truncates => {
                Err(CdcError::Truncated("the table or one of its partitions was truncated".to_owned()))
            }
            Effect::Unlogged(how) => Err(CdcError::Gap(how)),
            Effect::Cascades => {
                let problem = "the table now has a cascading foreign key, whose changes MySQL does not log";
                let remedy =
                    format!("remove it, empty the job's sinks and start it without state, or {IGNORE_CASCADES}");
                Err(CdcError::setup(problem, remedy))
            }
            // In upsert mode a false alarm costs only a repair.
            Effect::Altered if self.source.options.upsert_columns.is_some() && watched.redefines_column(text) => {
                Err(CdcError::Gap("ALTER TABLE may have changed the values of a column".to_owned()))
            }
            Effect::Altered => {
                let read = async { Catalog::read(self.source, &mut self.source.connect().await?).await };
                let altered = Box::pin(read).await?;
                self.state.adopt(&altered)?;
                self.state.alter(text, &altered);
                self.table_map.clear();
                Ok(())
            }
            Effect::None | Effect::Truncated => Ok(()),
        }
    }

    /// `index` is the table's among those of the log.
    pub(super) async fn emit(
        &mut self,
        index: usize,
        transaction: &Transaction,
        event: &RowsEventData<'_>,
        out: &mut impl Output,
    ) -> Result<(), CdcError> {
        let Self { state, image_count, layout, images, comparer, .. } = self;
        let gap = |problem: &str| Err(CdcError::Gap(problem.to_owned()));
        let behind = match &state.partial {
            _ if matches!(event, RowsEventData::PartialUpdateRowsEvent(_)) => {
                return gap(
                    "a change was logged with binlog_row_value_options=PARTIAL_JSON, and partial JSON updates \
                    are unsupported; set binlog_row_value_options to '' on the MySQL server and in every session",
                );
            }
            Some((id, _)) if id != transaction => {
                return gap(
                    "this server has logged the table's transactions in a different order than the server that \
                    the job read before",
                );
            }
            Some((_, count)) => *count,
            None => 0,
        };
        layout.decode(event, images)?;
        let filter = state.ranges.filter(|position| position.contains(&transaction.gtid));
        let mut is_unseen = Vec::new();
        if let Filter::UpTo(bound) = filter {
            let keys = Vec::from_iter((0..images.len()).map(|row| images.key(row).map(str::to_owned).collect()));
            is_unseen = comparer.are_at_most(&keys, bound).await?;
        }
        let sides = (event.columns_before_image().is_some(), event.columns_after_image().is_some());
        for row in (behind.saturating_sub(*image_count) as usize)..images.len() {
            let kind = match sides {
                (false, _) => ChangeKind::Insert,
                (_, false) => ChangeKind::Delete,
                _ => {
                    let [old, new] = update_kinds(images.key(row).eq(images.key(row ^ 1)));
                    if row % 2 == 0 { old } else { new }
                }
            };
            if filter == Filter::All || is_unseen.get(row) == Some(&true) {
                out.add(index, kind, (transaction.commit_us / 1000) as i64, images, row)?;
            }
        }
        *image_count += images.len() as u64;
        state.partial = Some((transaction.clone(), behind.max(*image_count)));
        Ok(())
    }
}
