//! What statements do in an Iceberg catalog, beyond declaring tables.

use perennial_types::{Warning, WarningKind};

use super::{Job, Session};
use crate::catalog::{DiscoveredKey, name_span};
use crate::parse::statement::{CatalogOptions, Pipeline, Target};
use crate::table::Connectors;
use crate::{Span, SqlError, bind};

const UPSERT_OPTIONS: [&str; 2] = ["write.upsert.enabled", "upsert-enabled"];

/// Tables inherit their catalog's options, and would store the unknown ones as properties. Returns a warning.
pub(super) fn remove_ignored_options(options: &mut CatalogOptions, connectors: &dyn Connectors) -> Option<Warning> {
    let ignored = options.iceberg.as_mut()?.extract_if(.., |(key, _)| connectors.ignores_iceberg_option(key));
    let keys = Vec::from_iter(ignored.map(|(key, _)| format!("`{key}`")));
    (!keys.is_empty()).then(|| {
        WarningKind::NoEffect
            .warning(format!("these options of the Iceberg catalog have no effect: {}", keys.join(", ")))
    })
}

impl Session {
    /// A primary key is part of a sink's state, and the appending jobs of release 0.1.5 discovered none. So an `INSERT` that turns
    /// upserts off gets the key only if it needs it.
    pub(super) fn job_with_discovered_sinks(
        &mut self,
        pipeline: &Pipeline,
        text: &str,
        span: Span,
        connectors: &dyn Connectors,
    ) -> Result<Job, SqlError> {
        let created = self.catalog.created();
        let mut plan = |key| {
            self.catalog.begin_statement();
            let discovered = self.discover_sinks(pipeline, key, connectors);
            let has_discovered = discovered.is_ok() && self.catalog.created() > created;
            let job = discovered.and_then(|()| self.job(pipeline, text, span, connectors));
            // The next statement sees the columns that an Iceberg table has then.
            self.catalog.drop_since(created);
            (job, has_discovered)
        };
        match plan(DiscoveredKey::IfRequested) {
            (Err(_), true) => plan(DiscoveredKey::Always).0,
            (job, _) => job,
        }
    }

    fn discover_sinks(
        &mut self,
        pipeline: &Pipeline,
        key: DiscoveredKey,
        connectors: &dyn Connectors,
    ) -> Result<(), SqlError> {
        let Pipeline::Inserts(inserts) = pipeline else { return Ok(()) };
        inserts.iter().try_for_each(|insert| {
            let appends = bind::hinted_options(&insert.table)?.iter().any(|option| {
                UPSERT_OPTIONS.contains(&option.key.as_str()) && option.value.eq_ignore_ascii_case("false")
            });
            let key = if appends { key } else { DiscoveredKey::Always };
            self.catalog.discover(bind::without_hints(&insert.table)?, key, connectors)
        })
    }

    /// Returns a warning if that fails. It is no error, because the catalog may be reachable only from TaskManagers.
    pub(super) fn create_in_iceberg_catalog(&self, target: &Target, connectors: &dyn Connectors) -> Option<Warning> {
        let table = self.catalog.iceberg_table(target).filter(|_| !self.is_dry_run)?;
        let error = connectors.create_iceberg_table(table).err()?;
        Some(WarningKind::Unavailable.warning(format!(
            "`{}` is declared, but was not created; a job that writes it will try again. The cause: {error}",
            table.name
        )))
    }

    /// `CREATE TABLE AS` would add the query's rows to those that the table has.
    pub(super) fn check_iceberg_table_is_new(
        &self,
        target: &Target,
        connectors: &dyn Connectors,
    ) -> Result<(), SqlError> {
        let may_exist = target.is_conditional || self.options.has_savepoint();
        let Some(table) = self.catalog.iceberg_table(target).filter(|_| !may_exist) else { return Ok(()) };
        let (problem, hint) = match connectors.has_rows(table) {
            Ok(false) => return Ok(()),
            Ok(true) => (
                "already exists".to_owned(),
                "to add rows, use INSERT INTO; to continue an earlier job, restore its savepoint",
            ),
            Err(cause) => (
                format!("cannot be checked for existing rows: {cause}"),
                "make its catalog readable from here; or, to add the query's rows to any that exist, write CREATE TABLE IF NOT EXISTS",
            ),
        };
        Err(SqlError::new(name_span(&target.name), format!("the Iceberg table `{}` {problem}", table.name)).hint(hint))
    }
}
