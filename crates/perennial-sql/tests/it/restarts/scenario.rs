//! What a seed chooses besides the history: a job, its tables, and how time passes in them.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use perennial::prelude::*;
use perennial_connectors::prelude::*;
use perennial_sql::connect::Offline;
use perennial_sql_planner::physical::{Operator, Plan};
use perennial_sql_planner::table::Changes;
use perennial_sql_planner::{Action, Session};
use serde_json::json;

use super::history::DELAY_SECONDS;
use super::jobs::{ACCOUNTS, Code, In, Job, ORDERS, PAYMENTS};
use super::servers::Server;

pub(super) const MONITOR_INTERVAL: Duration = Duration::from_millis(10);

/// The rows of the table `numbers`.
pub(super) const NUMBERS: i64 = 40;

/// The directory with the job's result, unless that is in a server.
pub(super) const OUTPUT: &str = "output";
/// The directory to which the job copies the table, `id` and `v` of each input row. It shows how far the job has read.
pub(super) const SEEN: &str = "seen";
/// The directory of the rejects table.
pub(super) const REJECTS: &str = "rejects";
/// An expression fails on each id of an append-only table that is a multiple of this.
pub(super) const BAD_IDS: i64 = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    /// There is no idle timeout. One table may be far ahead of another, and a backlog spans more than the watermarks' delay.
    OwnClocks,
    /// Inputs turn idle, and return with rows that are not late.
    IdleInputs,
    /// Inputs turn idle, and return with rows that may be late.
    LateRows,
    /// All input exists at the start, and the job ends with it.
    Bounded,
    /// The same in batch mode.
    Batch,
}

impl Timing {
    pub(super) fn is_bounded(self) -> bool {
        matches!(self, Self::Bounded | Self::Batch)
    }

    pub(super) fn idle_timeout(self) -> Option<Duration> {
        match self {
            // Longer than all times to catch up of a history, so that only a pause makes an input idle.
            Self::IdleInputs => Some(Duration::from_secs(14)),
            Self::LateRows => Some(Duration::from_secs(2)),
            Self::OwnClocks | Self::Bounded | Self::Batch => None,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Scenario<'a> {
    pub(super) seed: u64,
    pub(super) history_seed: u64,
    pub(super) job: Job,
    pub(super) timing: Timing,
    /// Has the tables for which it has a connector. The others are directories.
    pub(super) server: Option<&'a dyn Server>,
    /// Whether a directory has one reader at any parallelism.
    pub(super) has_one_reader: bool,
    /// Whether the query's result changes.
    pub(super) is_updating: bool,
    /// Whether the sink takes changes. It is a changelog in a directory, and has a primary key in a server.
    pub(super) takes_changes: bool,
    /// Whether changelogs in directories have primary keys.
    pub(super) has_keys: bool,
    /// Whether the job has a rejects table. Its CSV files then have bad lines, and a further `INSERT` fails on some ids.
    pub(super) has_rejects: bool,
}

impl<'a> Scenario<'a> {
    pub(super) fn new(seed: u64, server: Option<&'a dyn Server>) -> Self {
        let mut rng = Rng::with_seed(seed);
        let fits = |job: &Job| match server {
            None => !job.mentions("names"),
            Some(server) if job.mentions("names") => server.names().is_some(),
            Some(_) if job.is_program() || job.needs_batch_mode() => false,
            Some(server) => server.has_transactions() || !Self::in_files(*job, Timing::OwnClocks).result_changes(),
        };
        let jobs = Vec::from_iter(Job::all().filter(fits));
        let job = *jobs.get(seed as usize % jobs.len()).unwrap();
        let can_end = server.is_none() && !job.is_program() && !job.mentions("pt");
        let timing = match rng.u32(..12) {
            _ if job.needs_batch_mode() => Timing::Batch,
            0 if can_end => Timing::Bounded,
            1 if can_end => Timing::Batch,
            2..6 if job.has_windows() => Timing::LateRows,
            6..9 => Timing::IdleInputs,
            _ => Timing::OwnClocks,
        };
        let is_updating = Self::in_files(job, timing).result_changes();
        let needs_key = server.is_some_and(|server| !server.has_transactions());
        Self {
            seed,
            history_seed: rng.u64(..),
            job,
            timing,
            server,
            has_one_reader: rng.bool(),
            is_updating,
            takes_changes: is_updating || needs_key || job.is_program() || rng.u32(..3) > 0,
            has_keys: rng.bool(),
            has_rejects: !job.is_program() && seed % 3 == 1,
        }
    }

    pub(super) fn in_files(job: Job, timing: Timing) -> Self {
        Self {
            seed: 0,
            history_seed: 0,
            job,
            timing,
            server: None,
            has_one_reader: false,
            is_updating: false,
            takes_changes: true,
            has_keys: false,
            has_rejects: false,
        }
    }

    /// The plan of a query whose tables are directories.
    pub(super) fn plan(&self) -> Option<Plan> {
        let Code::Sql(query) = self.job.code else { return None };
        let mut session = Session::new();
        let statements = session.load("job.sql", &self.script(query, Path::new("/tables"), "")).unwrap();
        statements.iter().find_map(|statement| match session.execute(statement, &Offline) {
            Ok(Action::Insert(job)) => Some(job.plan),
            Ok(_) => None,
            Err(error) => panic!("{}: {}", self.job.name, session.render(&error)),
        })
    }

    fn result_changes(&self) -> bool {
        self.plan().iter().flat_map(|plan| &plan.steps).any(|step| {
            matches!(&step.operator, Operator::Sink(table) if table.name == OUTPUT)
                && step.changes != Changes::InsertOnly
        })
    }

    /// Whether the watermarks of a job that has caught up are the same after any history. Those of parallel readers depend on which
    /// reader gets which file, and those of idle partitions on which of them returns first.
    pub(super) fn has_fixed_watermarks(&self) -> bool {
        let has_partitions = self.server.is_some_and(|server| server.has(ORDERS));
        if has_partitions { self.timing == Timing::OwnClocks } else { self.has_one_reader }
    }

    /// Adds the job. Its directories are in `dir`, and the names of its tables in the server end with `suffix`.
    pub(super) fn build(&self, env: &StreamExecutionEnvironment, dir: &Path, suffix: &str) {
        match self.job.code {
            Code::Sql(query) => {
                let (script, secrets) = perennial_sql_planner::secrets::extract(&self.script(query, dir, suffix));
                env.set_option("pipeline.sql.secrets", &json!(secrets).to_string());
                let built = perennial_sql::job::build(env, &Args::new(vec![format!("--script={script}")]));
                built.unwrap_or_else(|error| panic!("{self}: {error}"));
            }
            Code::Rust(program) => {
                let [orders, payments] = self.read(env, dir);
                program(&orders, &payments).map(|(a, b, c)| insertion(a, b, c)).write_as_text(dir.join(OUTPUT));
                let seen =
                    |rows: &DataStream<In>, table: &'static str| rows.map(move |row| insertion(table, row.0, row.2));
                seen(&orders, ORDERS).union([&seen(&payments, PAYMENTS)]).write_as_text(dir.join(SEEN));
            }
        }
    }

    fn read(&self, env: &StreamExecutionEnvironment, dir: &Path) -> [DataStream<In>; 2] {
        let scale = |rows: DataStream<In>| if self.has_one_reader { rows.set_parallelism(1) } else { rows };
        let mut strategy = WatermarkStrategy::for_bounded_out_of_orderness(Duration::from_secs(DELAY_SECONDS as u64))
            .with_timestamp_assigner(|row: &In| row.3);
        if let Some(timeout) = self.timing.idle_timeout() {
            strategy = strategy.with_idleness(timeout);
        }
        [ORDERS, PAYMENTS].map(|table| {
            let rows = scale(env.read_files(FileSource::csv(dir.join(table)).monitor_continuously(MONITOR_INTERVAL)));
            scale(rows.assign_timestamps_and_watermarks(strategy.clone()))
        })
    }

    fn script(&self, query: &str, dir: &Path, suffix: &str) -> String {
        let files = |name: &str, format: &str| {
            format!("'connector' = 'filesystem', 'path' = '{}', 'format' = '{format}'", dir.join(name).display())
        };
        let mut script = "SET 'table.local-time-zone' = 'UTC';".to_owned();
        if let Some(timeout) = self.timing.idle_timeout() {
            script += &format!("SET 'table.exec.source.idle-timeout' = '{} ms';", timeout.as_millis());
        }
        if self.timing == Timing::Batch {
            script += crate::batch_mode::BATCH;
        }
        let mut tables = self.job.inputs();
        for &table in &tables {
            let server = self.server.filter(|server| server.has(table));
            let mut options = match server {
                Some(server) => server.source(table, &format!("{table}{suffix}")),
                None if table == ACCOUNTS && self.has_keys => files(table, "debezium-json"),
                None if table == ACCOUNTS => files(table, "debezium-json") + ", 'scan.cdc-events-duplicate' = 'false'",
                None if self.has_one_reader => files(table, "csv") + ", 'scan.parallelism' = '1'",
                None => files(table, "csv"),
            };
            if server.is_none() && !self.timing.is_bounded() {
                options += &format!(", 'source.monitor-interval' = '{} ms'", MONITOR_INTERVAL.as_millis());
            }
            let rest = match table {
                ACCOUNTS if self.has_keys || server.is_some() => ", PRIMARY KEY (id) NOT ENFORCED".to_owned(),
                ACCOUNTS => String::new(),
                _ => format!(
                    ", ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts - INTERVAL '{DELAY_SECONDS}' SECOND"
                ),
            };
            script += &format!(
                "CREATE TABLE {table} (id INT, k INT, v INT, ms BIGINT, pt AS PROCTIME(){rest}) WITH ({options});"
            );
        }
        let unreachable =
            || "'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:1/db', 'table-name' = 'names'".to_owned();
        let names = self.server.and_then(|server| server.names()).unwrap_or_else(unreachable);
        let helpers = [
            (
                "events",
                "CREATE VIEW events AS SELECT id, k, v, ts FROM orders UNION ALL SELECT id, k, v, ts FROM payments;"
                    .into(),
            ),
            (
                "last_payments",
                "CREATE VIEW last_payments AS SELECT id, k, v, ts
                FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS n FROM payments) WHERE n = 1;"
                    .into(),
            ),
            (
                "numbers",
                format!(
                    "CREATE TABLE numbers (id INT, v AS 0) WITH ('connector' = 'datagen', 'rows-per-second' = '500',
                    'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '{NUMBERS}');"
                ),
            ),
            ("names", format!("CREATE TABLE names (k INT, name STRING) WITH ({names});")),
        ];
        script.extend(helpers.into_iter().filter(|(name, _)| self.job.mentions(name)).map(|(_, statement)| statement));

        let (options, has_key) = match self.server {
            Some(server) => (server.sink(&format!("{OUTPUT}{suffix}"), self), self.takes_changes),
            None if self.takes_changes => (files(OUTPUT, "debezium-json"), self.has_keys),
            None => (files(OUTPUT, "csv") + ", 'csv.field-delimiter' = '|'", false),
        };
        let key = if has_key { ", PRIMARY KEY (a, b) NOT ENFORCED" } else { "" };
        let texts = ["a", "b", "c"].map(|column| format!("COALESCE(REPLACE(CAST({column} AS STRING), ' ', 'T'), '-')"));
        let mut failing = String::new();
        if self.has_rejects {
            script += &format!(
                "SET 'table.exec.errors.table' = '{REJECTS}'; SET 'table.exec.errors.max-rate' = '100%';
                CREATE TABLE {REJECTS} (stage STRING, table_name STRING, raw_row STRING, error STRING)
                WITH ({}, 'sink.rolling-policy.file-size' = '1 b');
                CREATE TABLE hole (q INT) WITH ('connector' = 'blackhole');",
                files(REJECTS, "json")
            );
            let insert = |table| format!("INSERT INTO hole SELECT 1 / MOD(id, {BAD_IDS}) FROM {table};");
            failing.extend(tables.iter().filter(|table| **table != ACCOUNTS).map(insert));
        }
        tables.extend(self.job.mentions("numbers").then_some("numbers"));
        let seen =
            tables.iter().map(|table| format!("SELECT '{table}', CAST(id AS STRING), CAST(v AS STRING) FROM {table}"));
        // The planner drops the order of a subquery.
        let order = if query.ends_with(" ORDER BY ts") { "ORDER BY ts" } else { "" };
        format!(
            "{script} CREATE TABLE `{OUTPUT}` (a STRING, b STRING, c STRING{key}) WITH ({options});
            CREATE TABLE {SEEN} (a STRING, b STRING, c STRING) WITH ({});
            EXECUTE STATEMENT SET BEGIN INSERT INTO `{OUTPUT}` SELECT {} FROM ({query}) {order}; INSERT INTO {SEEN} {}; {failing} END",
            files(SEEN, "debezium-json"),
            texts.join(", "),
            Vec::from_iter(seen).join(" UNION ALL ")
        )
    }
}

impl fmt::Display for Scenario<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, timing, has_one_reader, takes_changes, has_keys, has_rejects, .. } = self;
        write!(f, "seed {seed}, {} ({timing:?}, one reader: {has_one_reader}, ", self.job.name)?;
        write!(f, "sink takes changes: {takes_changes}, keys: {has_keys}, rejects: {has_rejects})")
    }
}

/// A line of `debezium-json`.
fn insertion(a: impl ToString, b: i64, c: i64) -> String {
    json!({ "after": { "a": a.to_string(), "b": b.to_string(), "c": c.to_string() }, "op": "c" }).to_string()
}
