//! Refuses the statements after which a materialized table would differ from its query.

use perennial_types::config::options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT;
use perennial_types::local_path;
use perennial_types::sql_catalog::Kind;

use super::materialized::STARTUP;
use super::{Session, Subject};
use crate::catalog::{moved_column, path_of};
use crate::physical::{Operator, Plan, Source};
use crate::table::{Connectors, Table};
use crate::{Span, SqlError};

const FORMAT_KEYS: [&str; 3] = ["format", "key.format", "value.format"];

impl Session {
    /// Refuses a job that writes the output of a materialized table. While a table's own job is planned, it is not in the catalog.
    pub(in crate::session) fn check_single_writer(&self, plan: &Plan, at: Span) -> Result<(), SqlError> {
        let mut written = Vec::from_iter(plan.steps.iter().filter_map(|step| match &step.operator {
            Operator::Sink(table) => table.output(),
            _ => None,
        }));
        written.extend(plan.settings.rejects.as_ref().and_then(|rejects| rejects.table.output()));
        let entries = self.catalog.stored.iter().flat_map(|stored| &stored.entries);
        for entry in entries.filter(|entry| entry.kind == Kind::MaterializedTable) {
            let output = path_of(&entry.name).and_then(|path| self.catalog.table(&path)?.output());
            if let Some(output) = output.filter(|output| written.contains(output)) {
                let name = &entry.name;
                return Err(SqlError::new(
                    at,
                    format!("the materialized table `{name}` must be the only writer of {output}"),
                )
                .hint(format!("write to another output, or add the rows to the query of `{name}` with UNION ALL")));
            }
        }
        Ok(())
    }

    /// Checks a table whose job continues its state or starts without any. A rebuild has its own checks.
    pub(super) fn check_exactness(
        &self,
        subject: &Subject,
        plan: &Plan,
        connectors: &dyn Connectors,
    ) -> Result<(), SqlError> {
        let Some(sink) = self.catalog.table(&subject.path) else { return Ok(()) };
        if subject.existing.is_some() {
            return subject.table.as_ref().map_or(Ok(()), |old| check_layout(subject, old, sink));
        }
        if self.options.has_savepoint() {
            return Ok(());
        }
        plan.steps.iter().try_for_each(|step| check_start(subject, &step.operator))?;
        if self.options.is(STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key, "true") {
            return Ok(());
        }
        check_empty(subject, sink, connectors)
    }
}

/// A consumer group's offsets belong to whichever job has committed last.
fn check_start(subject: &Subject, operator: &Operator) -> Result<(), SqlError> {
    let Operator::Source(Source { table, .. }) = operator else { return Ok(()) };
    let has_default_start = table.value("connector") == Some("kafka") && table.value(STARTUP.0).is_none();
    let Some(group) = table.value("properties.group.id").filter(|_| has_default_start) else { return Ok(()) };
    let error = subject.error(format!(
        "`{}` would start reading `{}` at the offsets of the consumer group `{group}`, and miss the rows before them",
        subject.name, table.name
    ));
    Err(error
        .hint(format!("give `{}` '{}' = '{}', or 'group-offsets' to start there", table.name, STARTUP.0, STARTUP.1)))
}

fn check_empty(subject: &Subject, sink: &Table, connectors: &dyn Connectors) -> Result<(), SqlError> {
    let Some(output) = sink.output() else { return Ok(()) };
    // Only TaskManagers have the credentials of an object store.
    let is_remote = sink.value("path").is_some_and(|path| local_path(path).is_err());
    let (rebuild, unchecked) =
        ("write REBUILD before AS to replace the rows", "cannot be checked for existing rows. With any");
    let (problem, remedy, alternative, cause) = match (!is_remote).then(|| connectors.has_rows(sink)) {
        Some(Ok(false)) => return Ok(()),
        Some(Ok(true)) => ("has rows already. With them", rebuild, "to keep them", String::new()),
        Some(Err(cause)) => {
            (unchecked, "make it readable from here, and try again", "if it is empty", format!(". The cause: {cause}"))
        }
        None => (unchecked, rebuild, "if it is empty", String::new()),
    };
    let error = subject.error(format!("{output} {problem}, `{}` would differ from its query{cause}", subject.name));
    Err(error.hint(format!("{remedy}; {alternative}, SET '{}' = 'true'", STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key)))
}

/// Queries read a table's old files and messages with its new declaration.
fn check_layout(subject: &Subject, old: &Table, new: &Table) -> Result<(), SqlError> {
    let Some(output) = new.output().filter(|output| old.output().as_ref() == Some(output)) else { return Ok(()) };
    let partitions = |table: &Table| {
        Vec::from_iter(table.partitioned_by.iter().filter_map(|index| Some(table.columns.get(*index)?.name.clone())))
    };
    let is_csv = FORMAT_KEYS.iter().any(|key| new.value(key) == Some("csv"));
    let change = if new.value("path").is_some() && partitions(old) != partitions(new) {
        "another PARTITIONED BY"
    } else if formats(old) != formats(new) {
        "another format"
    } else if is_csv
        && (old.columns.len() != new.columns.len()
            || moved_column(old.fields().iter().map(|it| &it.name), &new.fields()).is_some())
    {
        "other CSV fields"
    } else {
        return Ok(());
    };
    let error =
        subject.error(format!("with {change}, `{}` could not read the rows that are in {output}", subject.name));
    Err(error.hint("write REBUILD before AS to compute the table again in the new layout"))
}

/// The formats of keys and of values.
fn formats(table: &Table) -> [Option<&str>; 2] {
    let [plain, key, value] = FORMAT_KEYS.map(|key| table.value(key));
    [key, plain.or(value)]
}
