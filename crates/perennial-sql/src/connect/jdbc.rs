//! The connector `jdbc`, for PostgreSQL and MySQL: its options and its sink.

mod copy;
mod fit;
pub(super) mod mysql;
mod query;
mod url;
pub(super) mod values;

use std::borrow::Cow;
use std::time::Duration;

use perennial::{DataStream, Record};
use perennial_connectors::{
    DeliveryGuarantee, OpenRecordCheck, PostgresRowCheck, PostgresSink, PostgresSinks, is_postgres_table_name,
    postgres_table_has_rows,
};
use perennial_sql_expr::{DataType, Row, Value, Zone};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table};
use serde::{Serialize, Serializer};

use self::fit::Fit;
use super::columns::physical;
use super::registry::{default_guarantee, delivery_guarantee};
use super::sink_check::{Checks, opened_by};
use super::{ConnectorSpec, SINK_PARALLELISM, TableSink, Target};
use crate::operators::upserts::Buffering;
use crate::options::{OptionSpec, Options};

pub(super) const JDBC: ConnectorSpec = ConnectorSpec {
    name: "jdbc",
    description: "A table of PostgreSQL, or of [MySQL or MariaDB](mysql.md): \
                  a sink that appends, or upserts by the primary key; the right side of a lookup join; or a \
                  source that reads at most 1,000,000 rows into memory with one query. In PostgreSQL, column names are folded to lower case \
                  unless they include double quotes. `ROW`, `MAP`, `MULTISET` and intervals are not supported. A lookup key \
                  that is invalid for the PostgreSQL column's type, such as a malformed `uuid`, fails the job.",
    metadata: "",
    options: &[OPTIONS],
    unsupported: &[
        ("scan.partition.", "remove the option; the table is read with a single query"),
        ("lookup.partial-cache.expire-after-access", "use 'lookup.partial-cache.expire-after-write'"),
    ],
    // Another database is the first thing to report, before the options of its driver.
    table_keys: |table| url::check_database(&Options::new(table, "")).map(|()| Vec::new()),
    source: Some(query::scan),
    sink: Some(sink),
};

const RETRIES: &str = "No effect: the [connector](postgresql.md) has its own retries";

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new(
        "url",
        "",
        "Required: `jdbc:postgresql://host:port/database`, with parameters such as `sslmode` and `currentSchema`; or \
         [`jdbc:mysql://…` or `jdbc:mariadb://…`](mysql.md#connections)",
    ),
    OptionSpec::new(
        "table-name",
        "",
        "Required: the table's name in the database, such as `visits` or `shop.\"Visits\"`. A PostgreSQL source or \
         lookup also takes a subquery, such as `(SELECT id FROM visits) AS v`",
    ),
    OptionSpec::new("username", "", "The database user"),
    OptionSpec::new("password", "", "The user's password"),
    OptionSpec::new(
        "sink.delivery-guarantee",
        "",
        "With `exactly-once`, rows become visible when a checkpoint completes. It is the default, except for upserts \
         that [a replay makes exact](sql-queries.md#delivery-guarantees). Not in Flink",
    ),
    OptionSpec::new(
        "sink.buffer-flush.max-rows",
        "1000",
        "Flushes the buffer when it has this many rows; 0 for no limit",
    ),
    OptionSpec::new(
        "sink.buffer-flush.interval",
        "1 s",
        "Flushes buffered rows after this time; 0 selects the default",
    ),
    SINK_PARALLELISM,
    OptionSpec::new(
        "lookup.cache",
        "NONE",
        "`PARTIAL` caches lookup results, and requires `lookup.partial-cache.max-rows` or \
         `lookup.partial-cache.expire-after-write`",
    ),
    OptionSpec::new(
        "lookup.partial-cache.max-rows",
        "1000000",
        "The maximum number of lookup keys that each process caches",
    ),
    OptionSpec::new("lookup.partial-cache.expire-after-write", "", "How long a key is cached"),
    OptionSpec::new(
        "lookup.partial-cache.cache-missing-key",
        "true",
        "Lookups that find no row are cached too. `false` is not supported",
    ),
    OptionSpec::new(
        "lookup.cache.max-rows",
        "",
        "Legacy option that enables the lookup cache when set together with `lookup.cache.ttl`",
    ),
    OptionSpec::new(
        "lookup.cache.ttl",
        "",
        "Legacy option: how long a key is cached. Requires `lookup.cache.max-rows`",
    ),
    OptionSpec::new("driver", "", "No effect"),
    OptionSpec::new("scan.fetch-size", "", "No effect"),
    OptionSpec::new("scan.auto-commit", "", "No effect"),
    OptionSpec::new("sink.max-retries", "", RETRIES),
    OptionSpec::new("lookup.max-retries", "", RETRIES),
    OptionSpec::new("connection.max-retry-timeout", "", RETRIES),
];

/// A table in a database.
#[derive(Clone)]
pub(super) struct Database {
    server: Server,
    table: String,
    columns: Vec<StoredColumn>,
    /// The number of declared columns, computed ones included.
    width: usize,
    cache: query::Cache,
    zone: Zone,
}

#[derive(Clone)]
enum Server {
    /// The address as libpq takes it, with the password.
    Postgres(String),
    MySql(perennial_connectors::mysql::Table),
}

#[derive(Clone)]
struct StoredColumn {
    index: usize,
    /// As the database spells it.
    name: String,
    ty: DataType,
}

impl Database {
    /// A table to write.
    pub(super) fn of(table: &Table, zone: &Zone) -> Result<Self, SqlError> {
        let database = Self::for_reading(table, zone)?;
        if matches!(database.server, Server::Postgres(_)) && !is_postgres_table_name(&database.table) {
            return Err(invalid_name(&Options::new(table, "")));
        }
        Ok(database)
    }

    /// A table, or in PostgreSQL anything else that can follow `FROM`.
    pub(super) fn for_reading(table: &Table, zone: &Zone) -> Result<Self, SqlError> {
        Self::with_columns(table, zone, &|_| true)
    }

    /// Asks the server.
    pub(super) fn has_rows(&self) -> Result<bool, perennial::UserError> {
        match &self.server {
            Server::Postgres(address) => postgres_table_has_rows(address, &self.table),
            Server::MySql(table) => Ok(table.has_rows()?),
        }
    }

    /// The positions of these declared columns among the stored ones.
    fn positions(&self, declared: &[usize]) -> Vec<usize> {
        declared.iter().filter_map(|index| self.columns.iter().position(|column| column.index == *index)).collect()
    }

    /// `key` has indexes of declared columns.
    fn postgres_check(self, address: String, key: &[usize]) -> Option<OpenRecordCheck<Row>> {
        let key = self.positions(key);
        opened_by(move |task| {
            let (columns, zone) = (self.columns.clone(), self.zone.clone());
            let names = columns.iter().map(|column| column.name.clone()).collect();
            let mut check = PostgresRowCheck::open(&address, &self.table, names, key.clone(), task)?;
            let fit = |(index, column): (usize, &StoredColumn)| {
                Fit::of(&column.ty, check.column_type(index).unwrap_or_default())
            };
            let fits = Vec::from_iter(columns.iter().enumerate().map(fit));
            Ok(move |row: &Row| {
                let texts = columns.iter().zip(&fits).enumerate().filter_map(|(index, (column, fit))| {
                    match row.get(column.index) {
                        value if fit.is_certain(value) => None,
                        Value::String(text) => Some((index, Some(Cow::Borrowed(text.as_str())))),
                        value => Some((index, values::write(value, &column.ty, &zone).map(Cow::Owned))),
                    }
                });
                check.check(&Vec::from_iter(texts), row.kind.is_retraction())
            })
        })
    }

    fn with_columns(table: &Table, zone: &Zone, is_used: &dyn Fn(usize) -> bool) -> Result<Self, SqlError> {
        let options = Options::new(table, "");
        let mysql_location = mysql::location(&options);
        let is_supported = if mysql_location.is_some() { mysql::is_supported } else { values::is_supported };
        let mut columns = Vec::new();
        for (index, column) in physical(table) {
            if !is_supported(&column.ty) {
                let error = SqlError::unsupported(column.span, format!("the type {} in a jdbc table", column.ty));
                return Err(error.hint("declare the column as STRING, which also reads and writes json and jsonb"));
            }
            // Flink does not quote names, so the server folds them.
            let quoted = column.name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
            let name = quoted.map_or_else(|| column.name.to_ascii_lowercase(), str::to_owned);
            columns.extend(is_used(index).then(|| StoredColumn { index, name, ty: column.ty.clone() }));
        }
        let name = options.require("table-name")?;
        let server = if let Some(location) = mysql_location {
            Server::MySql(mysql::table(&options, location, columns.iter().map(|column| column.name.clone()).collect())?)
        } else if ends_statement(name) {
            return Err(invalid_name(&options));
        } else {
            Server::Postgres(url::address(&options)?)
        };
        Ok(Self {
            server,
            table: name.to_owned(),
            columns,
            width: table.columns.len(),
            cache: query::Cache::of(table)?,
            zone: zone.clone(),
        })
    }
}

/// Whether a semicolon precedes all quotes and comments. The server rejects any later one, because it prepares only single statements.
fn ends_statement(name: &str) -> bool {
    name.split(['\'', '"', '$', '-', '/']).next().is_some_and(|start| start.contains(';'))
}

fn invalid_name(options: &Options<'_>) -> SqlError {
    options
        .error("table-name", "must be a name such as visits, shop.visits or shop.\"Page views\"")
        .hint("a table that is only read can also be one subquery, such as (SELECT id FROM visits) AS v")
}

/// A row as the server parses it.
#[derive(Clone, Record)]
struct Change {
    is_delete: bool,
    values: Vec<values::Spelling>,
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.values.serialize(serializer)
    }
}

/// None stands for the connector's default.
struct Batching {
    rows: Option<usize>,
    interval: Option<Duration>,
}

impl Batching {
    fn of(options: &Options<'_>) -> Result<Self, SqlError> {
        let rows = options.get::<u32>("sink.buffer-flush.max-rows")?;
        Ok(Self {
            rows: rows.map(|rows| if rows == 0 { usize::MAX } else { rows as usize }),
            interval: options.get::<Duration>("sink.buffer-flush.interval")?.filter(|interval| !interval.is_zero()),
        })
    }
}

fn sink(
    &Target { table, zone, needs_transactions, materialized_table, .. }: &Target<'_>,
) -> Result<TableSink, SqlError> {
    let options = Options::new(table, "");
    let database = Database::of(table, zone)?;
    let (declared, batching) = (delivery_guarantee(&options)?, Batching::of(&options)?);
    let changes = if table.primary_key.is_empty() { Changes::InsertOnly } else { Changes::Upsert };
    let guarantee = declared.unwrap_or(default_guarantee(changes, needs_transactions));
    let buffering = Buffering { is_transactional: guarantee == DeliveryGuarantee::ExactlyOnce, compaction: None };
    let address = match database.server.clone() {
        Server::Postgres(address) => address,
        Server::MySql(target) => {
            let (add, checks) = database.mysql_sink(target, &table.primary_key, batching, guarantee);
            return Ok(TableSink { buffering, checks, ..TableSink::new(changes, add) });
        }
    };
    let checks =
        Checks { always: database.clone().postgres_check(address.clone(), &table.primary_key), with_rejects: None };
    let Database { table: name, columns, zone, .. } = database;
    let mut sink = PostgresSink::table(&address, &name, columns.iter().map(|column| &column.name))
        .with_paired_documents()
        .with_delivery_guarantee(guarantee);
    if let Some(name) = materialized_table {
        sink = sink.of_materialized_table(name);
    }
    if let Some(rows) = batching.rows {
        sink = sink.with_batch_size(rows);
    }
    if let Some(interval) = batching.interval {
        sink = sink.with_batch_interval(interval);
    }
    if changes == Changes::Upsert {
        let key = columns.iter().filter(|column| table.primary_key.contains(&column.index));
        sink = sink.with_key(key.map(|column| &column.name)).with_deletes(|change: &Change| change.is_delete);
    }
    let encode = move |row: Row| Change {
        is_delete: row.kind.is_retraction(),
        values: columns.iter().map(|column| values::spell(row.get(column.index), &column.ty, &zone)).collect(),
    };
    let parallelism = super::parallelism(table, SINK_PARALLELISM)?;
    let add = move |rows: &DataStream<Row>| {
        let encoded = rows.map(encode).name("Encode");
        // With the sink's parallelism, so that the changes of a key stay in one subtask.
        if let Some(parallelism) = parallelism {
            encoded.set_parallelism(parallelism);
        }
        encoded.forward().sink_to_postgres(sink)
    };
    Ok(TableSink { buffering, swaps: true, checks, ..TableSink::new(changes, Box::new(add)) })
}
