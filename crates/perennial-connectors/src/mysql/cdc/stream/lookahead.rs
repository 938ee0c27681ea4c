//! Checks what the source has made of `ALTER TABLE` statements against the server's catalog, before any row is read with the result.
//!
//! The catalog is as of the end of the log. If it differs, a second connection applies the statements up to that end.

use std::mem;
use std::sync::Arc;

use super::{Log, Output, TableLog};
use crate::cdc::{CdcError, ChangeKind};
use crate::mysql::cdc::catalog::Catalog;
use crate::mysql::cdc::layout::Images;
use crate::mysql::cdc::position;

/// Corrects the table's definition if the catalog is as of its position, and otherwise discards one that does not lead to the catalog.
pub(super) async fn confirm_definition(table: &mut TableLog<'_>) -> Result<(), CdcError> {
    let follows_statement = mem::take(&mut table.is_altered);
    let TableLog { id, source, catalog, state, .. } = &mut *table;
    let is_confirmed =
        state.confirmed.as_ref().zip(state.passed.as_ref()).is_some_and(|(end, at)| end.contains_all(at));
    if is_confirmed && state.definition.is_some() {
        return Ok(());
    }
    let mut connection = source.connect().await?;
    let latest = Catalog::read(source, &mut connection).await?;
    if state.agrees_with(&latest) {
        return Ok(());
    }
    let end = position::current(&mut connection, &latest, state.naming(catalog)).await?;
    latest.confirm(source, &mut connection).await?;
    let request = state.check_history(&mut connection).await?;
    let mut log = Log::open(vec![TableLog::new(id, source, catalog, state.clone())], connection, &request).await?;
    log.read_to(&end, &mut Statements).await?;
    let Some(ahead) = log.tables.pop() else { return Ok(()) };
    if follows_statement && !ahead.is_altered {
        state.definition = Some(Arc::clone(&latest.definition));
    } else if !ahead.is_replaced && !ahead.state.agrees_with(&latest) {
        // The catalog says nothing about a table that has been replaced since. The verification of its rows covers that one.
        state.definition = None;
    }
    state.confirmed = Some(Arc::new(end));
    table.forget_layout();
    Ok(())
}

struct Statements;

impl Output for Statements {
    fn takes_rows(&self) -> bool {
        false
    }

    fn add(&mut self, _: usize, _: ChangeKind, _: i64, _: &Images<'_>, _: usize) -> Result<(), CdcError> {
        Ok(())
    }

    async fn flush_if_full(&mut self, _: &mut Log<'_>) {}
}
