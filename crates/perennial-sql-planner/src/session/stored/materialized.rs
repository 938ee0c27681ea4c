//! Plans a materialized table: the options that keep it equal to its query, and a warning wherever it may differ.

use std::time::Duration;

use perennial_types::config::ConfigValue;
use perennial_types::config::options::{CHECKPOINTING_INTERVAL, PIPELINE_NAME};
use perennial_types::deployment::is_valid_name;
use perennial_types::local_path;
use perennial_types::sql_catalog::{self as stored, Kind};

use super::dependents::Index;
use super::{Action, Session, Subject, slots, split};
use crate::catalog::path_of;
use crate::parse::statement::Target;
use crate::parse::stored::Materialized;
use crate::physical::{Operator, Plan, Source};
use crate::session::options::RUNTIME_MODE;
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
            let name = &subject.name;
            self.warnings
                .push(format!("`{name}` is not rebuilt: after the query, REBUILD is a name. Write it before AS"));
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
        options.extend(table.freshness.map(|seconds| (CHECKPOINTING_INTERVAL.key.to_owned(), format!("{seconds} s"))));
        options.entry(PIPELINE_NAME.key.to_owned()).or_insert_with(|| deployment.clone());
        let declared = Table {
            name: path.name.clone(),
            database: path.namespace.database.clone(),
            options: complete.options,
            ..Table::default()
        };
        let is_rebuild = table.rebuild.is_some();
        table.declaration.options.extend(self.implied_options(subject, &declared, is_rebuild, connectors));
        let generation = self.select_generation(subject, &declared, &mut table, connectors)?;
        let target = Target { name: path.to_name(), is_temporary: false, is_conditional: false, replaces: false };
        let mut job = self.create_and_insert(&target, table.declaration, table.query, &table.text, connectors)?;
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
        let mut warnings = self.duplicate_warnings(subject, &inputs);
        let is_new = subject.existing.is_none() && !is_rebuild && !self.options.has_savepoint();
        warnings
            .extend(job.plan.steps.iter().filter(|_| is_new).filter_map(|step| group_warning(subject, &step.operator)));
        warnings.extend(self.shared_output_warnings(&job.plan));
        let sink = self.catalog.table(path).filter(|_| is_new);
        warnings.extend(sink.and_then(|sink| existing_rows_warning(subject, sink, connectors)));
        self.warnings.extend(warnings);
        Ok((entry, job))
    }

    /// The options that a table gets unless it has them.
    fn implied_options(
        &mut self,
        subject: &Subject,
        table: &Table,
        is_rebuild: bool,
        connectors: &dyn Connectors,
    ) -> Vec<TableOption> {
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
            let is_rare = interval > transaction_timeout(table) / 3;
            let too_rare = is_rare.then(|| "its checkpoints are too rare for Kafka's transaction timeout".to_owned());
            // A slow answer must not take away the transactions that the table has used so far.
            let is_proven = subject
                .table
                .as_ref()
                .is_some_and(|old| guarantee(old) == Some(GUARANTEE.1) && old.address() == table.address());
            let probe = || if is_proven { None } else { connectors.transaction_obstacle(table) };
            if let Some(obstacle) = too_rare.or_else(probe) {
                implied.retain(|option| *option != GUARANTEE);
                self.warnings
                    .push(format!("`{}` is written at-least-once instead of exactly-once: {obstacle}", subject.name));
            }
        }
        implied.into_iter().map(|(key, value)| TableOption::implied(key, value)).collect()
    }

    /// Names the table itself and those that it reads, if a restart gives them duplicate rows.
    fn duplicate_warnings(&self, subject: &Subject, inputs: &[&stored::Entry]) -> Vec<String> {
        let read = inputs.iter().filter(|input| input.kind == Kind::MaterializedTable).map(|input| &input.name);
        let warning = |name: &stored::Name| {
            let table = self.catalog.table(&path_of(name)?).filter(|table| may_get_duplicates(table))?;
            let reader =
                if *name == subject.name { String::new() } else { format!(", which `{}` then reads", subject.name) };
            let remedy = if table.address().starts_with("jdbc:m") {
                "a PRIMARY KEY"
            } else {
                "'sink.delivery-guarantee' = 'exactly-once'"
            };
            Some(format!(
                "`{name}` is written at-least-once and has no key, so a restart adds duplicate rows{reader}; give it {remedy}"
            ))
        };
        // A user who has chosen the guarantee of the table itself knows it.
        let own =
            Some(&subject.name).filter(|_| self.catalog.table(&subject.path).is_some_and(|it| !has_guarantee(it)));
        own.into_iter().chain(read).filter_map(warning).collect()
    }

    /// Names the materialized tables that a plan's sinks write to.
    pub(in crate::session) fn shared_output_warnings(&self, plan: &Plan) -> Vec<String> {
        let written = Vec::from_iter(plan.steps.iter().filter_map(|step| match &step.operator {
            Operator::Sink(table) => table.output(),
            _ => None,
        }));
        let entries = self.catalog.stored.iter().flat_map(|stored| &stored.entries);
        let warning = |entry: &stored::Entry| {
            let output = self.catalog.table(&path_of(&entry.name)?)?.output().filter(|it| written.contains(it))?;
            Some(format!("the materialized table `{}` writes {output} too, and will differ from its query", entry.name))
        };
        entries.filter(|entry| entry.kind == Kind::MaterializedTable).filter_map(warning).collect()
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

fn may_get_duplicates(table: &Table) -> bool {
    matches!(table.value("connector"), Some("kafka" | "jdbc"))
        && table.primary_key.is_empty()
        && guarantee(table).is_none_or(|chosen| !chosen.eq_ignore_ascii_case(GUARANTEE.1))
}

/// A consumer group's offsets belong to whichever job has committed last.
fn group_warning(subject: &Subject, operator: &Operator) -> Option<String> {
    let Operator::Source(Source { table, .. }) = operator else { return None };
    let group = table.value("properties.group.id").filter(|_| table.value("connector") == Some("kafka"))?;
    table.value(STARTUP.0).is_none_or(|mode| mode.eq_ignore_ascii_case("group-offsets")).then(|| {
        format!(
            "`{}` starts reading `{}` at the offsets of the consumer group `{group}`, and misses the rows before them; to \
             read all rows, give `{1}` '{}' = '{}'",
            subject.name, table.name, STARTUP.0, STARTUP.1
        )
    })
}

/// What remains of a materialized table that is dropped.
pub(super) fn leftovers(subject: &Subject) -> Vec<String> {
    let Some(entry) = subject.existing.as_ref().filter(|entry| entry.kind == Kind::MaterializedTable) else {
        return Vec::new();
    };
    let output = subject.table.as_ref().and_then(|table| table.output());
    let rows = output
        .map(|output| format!("the rows of `{}` stay in {output}; a new table there would add to them", entry.name));
    let slots = entry.slots.iter().filter_map(|slot| slot.rsplit_once('/')).map(|(server, slot)| {
        format!(
            "the replication slot {slot} stays at {server}, and retains the database's log; remove it with SELECT \
             pg_drop_replication_slot('{slot}')"
        )
    });
    rows.into_iter().chain(slots).collect()
}

pub(super) fn unchecked_warning(subject: &Subject, output: &str) -> String {
    format!("{output} is not checked for existing rows. If it has any, `{}` differs from its query", subject.name)
}

fn existing_rows_warning(subject: &Subject, sink: &Table, connectors: &dyn Connectors) -> Option<String> {
    let (output, name) = (sink.output()?, &subject.name);
    // Only TaskManagers have the credentials of an object store.
    if sink.value("path").is_some_and(|path| local_path(path).is_err()) {
        return Some(unchecked_warning(subject, &output));
    }
    connectors.has_rows(sink)?.then(|| {
        format!(
            "{output} has rows already. They stay, so `{name}` differs from its query unless the query overwrites them; \
             to replace them, use ALTER MATERIALIZED TABLE … REBUILD"
        )
    })
}
