//! Turns the events of one table into its rows.

use std::sync::Arc;

use mysql_async::binlog::events::{RowsEventData, TableMapEvent};

use super::Output;
use crate::cdc::{CdcError, ChangeKind, Filter, Integrity, TableId, update_kinds};
use crate::mysql::cdc::CdcSource;
use crate::mysql::cdc::catalog::{Catalog, IGNORE_CASCADES};
use crate::mysql::cdc::definition::Definition;
use crate::mysql::cdc::gtid::{Gtid, GtidSet};
use crate::mysql::cdc::key::Comparer;
use crate::mysql::cdc::layout::{Images, Layout};
use crate::mysql::cdc::state::{State, Transaction};
use crate::mysql::cdc::statement::{Effect, Statement};

pub(in crate::mysql::cdc) struct TableLog<'a> {
    pub(super) id: &'a TableId,
    pub(super) source: &'a CdcSource,
    pub(super) catalog: &'a Catalog,
    pub(super) state: State,
    /// Whether a statement has changed its definition, which has not been confirmed since.
    pub(super) is_altered: bool,
    /// Whether another table has taken its name since the log was opened.
    pub(super) is_replaced: bool,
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
            is_altered: false,
            is_replaced: false,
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

    /// Whether its definition differs from the catalog at the start of the attempt.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.state.definition.is_some() && !self.state.agrees_with(self.catalog)
    }

    pub(super) fn forget_layout(&mut self) {
        self.table_map.clear();
    }

    /// `index` is the table's among those of the log.
    pub(super) async fn statement(
        &mut self,
        index: usize,
        gtid: &Gtid,
        statement: &Statement<'_>,
        out: &impl Output,
    ) -> Result<(), CdcError> {
        let watched = &self.catalog.watched;
        let effect = watched.effect(statement);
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
            Effect::Altered
                if self.source.options.upsert_columns.is_some() && watched.redefines_column(&statement.tokens) =>
            {
                Err(CdcError::Gap("ALTER TABLE may have changed the values of a column".to_owned()))
            }
            Effect::Altered | Effect::Replaced => {
                let is_verified = self.state.verified.as_ref().is_some_and(|verified| verified.contains(gtid));
                let integrity = out.integrity(index).filter(|_| !is_verified);
                Box::pin(self.alter((effect == Effect::Altered).then_some(statement), integrity)).await
            }
            Effect::None | Effect::Truncated => Ok(()),
        }
    }

    /// Follows a statement on the table, or with `None` its replacement by another table.
    async fn alter(&mut self, statement: Option<&Statement<'_>>, integrity: Option<Integrity>) -> Result<(), CdcError> {
        let latest = Catalog::read(self.source, &mut self.source.connect().await?).await?;
        self.state.adopt(&latest)?;
        let before = self.state.definition.take();
        let after = before.as_ref().zip(statement).and_then(|(it, by)| it.altered(&by.tokens, &latest.definition));
        match (statement, integrity) {
            (None, Some(integrity)) => integrity.doubt("another table was renamed to the table's name")?,
            (Some(statement), Some(integrity))
                if self.may_change_values(statement, [before.as_deref(), after.as_ref()], integrity) =>
            {
                integrity.doubt("ALTER TABLE has redefined a column that the job reads")?;
            }
            _ => {}
        }
        self.state.definition = after.map(Arc::new);
        self.is_altered = true;
        self.is_replaced |= statement.is_none();
        self.forget_layout();
        Ok(())
    }

    /// Whether a statement may have changed captured values although their types allow that they stay. `definitions` are the table's
    /// before and after it.
    fn may_change_values(
        &self,
        statement: &Statement<'_>,
        definitions: [Option<&Definition>; 2],
        integrity: Integrity,
    ) -> bool {
        let is_suspect = |(name, words): &(&str, Vec<&str>)| {
            let [old, new] = definitions.map(|it| it.map(|it| it.labels_of(name)).unwrap_or_default());
            let may_convert = match words.first().copied().unwrap_or_default() {
                // These lose trailing spaces, or round to the declared digits.
                "CHAR" | "CHARACTER" | "NCHAR" | "NATIONAL" | "FLOAT" | "DOUBLE" | "REAL" => true,
                "ENUM" => old.is_empty() || old.iter().any(|label| !new.contains(label)),
                "SET" => old.is_empty() || !new.starts_with(old),
                _ => false,
            };
            // `AUTO_INCREMENT` numbers the rows with 0, but nearly always is only repeated, which must not fail a job.
            may_convert || words.contains(&"AS") || integrity.has_checksum() && words.contains(&"AUTO_INCREMENT")
        };
        let watched = &self.catalog.watched;
        watched.redefinitions(&statement.tokens).iter().any(is_suspect)
            || !statement.is_strict && watched.redefines_column(&statement.tokens)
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
