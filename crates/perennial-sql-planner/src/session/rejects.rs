//! Finds the table that `table.exec.errors.table` names.

use super::Session;
use super::options::{ERRORS_MAX_RATE, ERRORS_MAX_RATE_DEFAULT, ERRORS_TABLE};
use crate::catalog::Entry;
use crate::parse::statement::table_name;
use crate::physical::{Operator, Plan, Source};
use crate::rejects::{RejectsTable, parse_rate};
use crate::table::{Connectors, Table};
use crate::{Span, SqlError, bind};

impl Session {
    pub(super) fn rejects_table_name(&self) -> Option<&String> {
        self.options.0.get(ERRORS_TABLE).filter(|name| !name.is_empty())
    }

    /// The rejects table of the `INSERT` at `span`. It becomes part of the job's script.
    pub(super) fn rejects_table(
        &self,
        plan: &Plan,
        span: Span,
        connectors: &dyn Connectors,
    ) -> Result<Option<RejectsTable>, SqlError> {
        let Some(name) = self.rejects_table_name() else { return Ok(None) };
        let unusable = |problem: &str| {
            SqlError::new(span, format!("the rejects table `{name}` of '{ERRORS_TABLE}' cannot be used: {problem}"))
        };
        let table = match table_name(name).and_then(|name| bind::hinted(&name, &self.catalog)) {
            Ok(Entry::Table(table)) => table,
            Ok(Entry::View(_)) => return Err(unusable("it is a view")),
            Err(error) => return Err(SqlError { hint: error.hint, ..unusable(&error.message) }),
        };
        let is_same = |other: &Table| {
            (&other.database, &other.name) == (&table.database, &table.name)
                || other.output().is_some_and(|output| Some(output) == table.output())
        };
        for step in &plan.steps {
            if let Operator::Source(Source { table, .. }) | Operator::Sink(table) = &step.operator
                && is_same(table)
            {
                return Err(unusable("the statement reads or writes it")
                    .hint(format!("name another table, or RESET '{ERRORS_TABLE}' for this statement")));
            }
        }
        let rate = self.options.0.get(ERRORS_MAX_RATE).map_or(ERRORS_MAX_RATE_DEFAULT, String::as_str);
        let rejects = RejectsTable::new(table, parse_rate(rate).unwrap_or_default())?;
        connectors.sink(&rejects.table)?;
        Ok(Some(rejects))
    }
}
