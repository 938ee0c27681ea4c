//! Plans a materialized table: the options that keep it equal to its query.

use std::time::Duration;

use perennial_types::config::ConfigValue;
use perennial_types::config::options::{CHECKPOINTING_INTERVAL, PIPELINE_NAME, STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT};
use perennial_types::deployment::is_valid_name;
use perennial_types::sql_catalog::{self as stored, Kind};
use perennial_types::{Warning, WarningKind};

use super::dependents::Index;
use super::{Action, Session, Subject, slots, split};
use crate::parse::statement::Target;
use crate::parse::stored::Materialized;
use crate::session::options::{RUNTIME_MODE, TIME_ZONE};
use crate::table::{Connectors, KAFKA_TRANSACTION_TIMEOUT, Table, TableOption};
use crate::{Job, SqlError};

const ROLLOVER_INTERVAL: &str = "sink.rolling-policy.rollover-interval";
pub(super) const GUARANTEE: (&str, &str) = ("sink.delivery-guarantee", "exactly-once");
const ISOLATION: (&str, &str) = ("properties.isolation.level", "read_committed");
pub(super) const STARTUP: (&str, &str) = ("scan.startup.mode", "earliest-offset");

impl Session {
    pub(super) fn materialize(
        &mut self,
        subject: &Subject,
        table: Materialized,
        connectors: &dyn Connectors,
    ) -> Result<Action, SqlError> {
        if let Some(rebuild) = table.rebuild {
            return self.plan_rebuild(subject, table, rebuild, connectors);
        }
        if table.text.split_whitespace().next_back().is_some_and(|word| word.eq_ignore_ascii_case("REBUILD")) {
            let error = subject.error("after the query, REBUILD would be a name");
            return Err(error.hint("write REBUILD before AS; if it is a name, put it in backticks"));
        }
        let (entry, job) = self.plan_table(subject, table, connectors)?;
        Ok(Action::Materialize(subject.version, entry, job))
    }

    pub(super) fn plan_table(
        &mut self,
        subject: &Subject,
        mut table: Materialized,
        connectors: &dyn Connectors,
    ) -> Result<(Box<stored::Entry>, Job), SqlError> {
        let (deployment, path) = (subject.name.to_string(), &subject.path);
        if !is_valid_name(&deployment) || path.name.contains('.') {
            return Err(subject
                .error(format!(
                    "`{deployment}` is not a valid name for the deployment (the managed job) that updates \
                    the materialized table"
                ))
                .hint("use up to 63 ASCII letters, digits, `_` and `-`, and start with a letter or digit"));
        }
        let complete =
            self.catalog.with_connection(&mut table.declaration)?.unwrap_or_else(|| table.declaration.clone());
        let statement = format!("CREATE OR ALTER MATERIALIZED TABLE {} {}", path.to_name(), table.to_sql());
        let options = &mut self.options.0;
        // The table follows its inputs, even if the session's queries run in batch mode.
        options.remove(RUNTIME_MODE);
        let stored_zone = subject.existing.as_ref().and_then(|existing| existing.options.get(TIME_ZONE));
        options.entry(TIME_ZONE.to_owned()).or_insert_with(|| stored_zone.map_or("UTC", String::as_str).to_owned());
        options.extend(table.freshness.map(|seconds| (CHECKPOINTING_INTERVAL.key.to_owned(), format!("{seconds} s"))));
        options.entry(PIPELINE_NAME.key.to_owned()).or_insert_with(|| deployment.clone());
        let declared = Table {
            name: path.name.clone(),
            database: path.namespace.database.clone(),
            options: complete.options,
            ..Table::default()
        };
        let is_rebuild = table.rebuild.is_some();
        table.declaration.options.extend(self.implied_options(subject, &declared, is_rebuild)?);
        let generation = self.select_generation(subject, &declared, &mut table, connectors)?;
        let target = Target { name: path.to_name(), is_temporary: false, is_conditional: false, replaces: false };
        let may_have_state = std::mem::replace(&mut self.may_have_state, subject.existing.is_some() && !is_rebuild);
        let job = self.create_and_insert(&target, table.declaration, table.query, &table.text, connectors);
        self.may_have_state = may_have_state;
        let mut job = job?;
        let mut entry = self.entry(subject, &statement)?;
        entry.generation = generation;
        job.plan.settings.generation = generation;
        job.plan.settings.materialized_table = Some(deployment);
        entry.slots = slots(&job.plan);
        entry.table = Some(split(&self.catalog.definition(&target.name)?.sql));
        entry.options.extend(self.options.of_plan().map(|(key, value)| (key.to_owned(), value.to_owned())));
        let inputs = Index::new(self.catalog.stored.as_ref()).inputs(&entry);
        entry.inputs = inputs.iter().map(|input| (input.name.clone(), input.fingerprint())).collect();
        entry.connection_secrets = self.catalog.connection_secrets(&job.script);
        if !is_rebuild {
            self.check_exactness(subject, &job.plan, connectors)?;
        }
        if subject.existing.is_none() && !self.options.has_savepoint() {
            // The user has accepted the rows that are there now, not the losses of a later restore.
            job.options.remove(STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key);
        }
        Ok((entry, job))
    }

    /// The options that a table gets unless it has them.
    fn implied_options(
        &self,
        subject: &Subject,
        table: &Table,
        is_rebuild: bool,
    ) -> Result<Vec<TableOption>, SqlError> {
        let interval = self.options.0.get(CHECKPOINTING_INTERVAL.key).cloned();
        let mut implied = match table.value("connector") {
            // A text file is visible only once it is rolled over, by default after half an hour.
            Some("filesystem") => vec![(ROLLOVER_INTERVAL, interval.as_deref().unwrap_or("1 min"))],
            Some("kafka") => vec![GUARANTEE, ISOLATION, STARTUP],
            Some("upsert-kafka") => vec![GUARANTEE, ISOLATION],
            _ => Vec::new(),
        };
        implied.retain(|(key, _)| table.option(key).is_none() && (*key != GUARANTEE.0 || !has_guarantee(table)));
        if let Some(existing) = subject.table.as_ref().filter(|_| !is_rebuild) {
            // Its job and its readers run with what it got when it was created.
            implied.retain(|(key, value)| *key == ROLLOVER_INTERVAL || existing.value(key) == Some(value));
        } else if implied.contains(&GUARANTEE) {
            // A transaction lasts for one checkpoint interval and any downtime.
            let interval = interval.as_deref().and_then(Duration::parse).unwrap_or(Duration::from_secs(60));
            if interval > transaction_timeout(table) / 3 {
                let error = subject.error(format!(
                    "the checkpoints of `{}` are too rare for Kafka's transaction timeout",
                    subject.name
                ));
                return Err(error.hint(format!(
                    "keep FRESHNESS below a third of 'properties.transaction.timeout.ms', or declare '{}' = 'at-least-once'",
                    GUARANTEE.0
                )));
            }
        }
        Ok(implied.into_iter().map(|(key, value)| TableOption::implied(key, value)).collect())
    }
}

fn transaction_timeout(table: &Table) -> Duration {
    let millis = table.value("properties.transaction.timeout.ms").and_then(|text| text.trim().parse::<u64>().ok());
    millis.map_or(KAFKA_TRANSACTION_TIMEOUT, Duration::from_millis)
}

pub(super) fn guarantee(table: &Table) -> Option<&str> {
    table.value(GUARANTEE.0).or(table.value("sink.semantic"))
}

fn has_guarantee(table: &Table) -> bool {
    guarantee(table).is_some()
}

/// What remains of a materialized table that is dropped.
pub(super) fn leftovers(subject: &Subject) -> Vec<Warning> {
    let Some(entry) = subject.existing.as_ref().filter(|entry| entry.kind == Kind::MaterializedTable) else {
        return Vec::new();
    };
    let output = subject.table.as_ref().and_then(|table| table.output());
    let rows = output.map(|output| {
        format!("the rows of `{}` stay in {output}; to use that output again, empty it or use REBUILD", entry.name)
    });
    let slots = entry.slots.iter().filter_map(|slot| slot.rsplit_once('/')).map(|(server, slot)| {
        format!(
            "the replication slot {slot} stays at {server}, and retains the database's log; remove it with SELECT \
             pg_drop_replication_slot('{slot}')"
        )
    });
    rows.into_iter().chain(slots).map(|text| WarningKind::NextStep.warning(text)).collect()
}
