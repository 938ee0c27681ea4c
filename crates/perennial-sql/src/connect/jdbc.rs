//! The connector `jdbc`, for PostgreSQL: its options and its sink.

mod copy;
mod query;
mod url;
pub(super) mod values;

use std::time::Duration;

use perennial::{DataStream, Record};
use perennial_connectors::{DeliveryGuarantee, PostgresSink, PostgresSinks, is_postgres_table_name};
use perennial_sql_expr::{DataType, Row, Zone};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table};
use serde::{Serialize, Serializer};

use super::columns::physical;
use super::registry::delivery_guarantee;
use super::{ConnectorSpec, SINK_PARALLELISM, TableSink, Target};
use crate::operators::upserts::Buffering;
use crate::options::{OptionSpec, Options};

pub(super) const JDBC: ConnectorSpec = ConnectorSpec {
    name: "jdbc",
    description: "A table of PostgreSQL: a sink that appends, or upserts by the primary key; the right side of a lookup join; or a \
                  source that reads at most 1,000,000 rows into memory with one query. Column names are folded to lower case \
                  unless they include double quotes. `ROW`, `MAP`, `MULTISET` and intervals are not supported. A lookup key \
                  that the column cannot parse, such as a malformed `uuid`, fails the job.",
    metadata: "",
    options: &[OPTIONS],
    unsupported: &[
        ("scan.partition.", "remove it; one query reads the table"),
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
        "Required: `jdbc:postgresql://host:port/database`, with parameters such as `sslmode` and `currentSchema`",
    ),
    OptionSpec::new("table-name", "", "Required, as PostgreSQL names it: `visits`, `shop.\"Visits\"`"),
    OptionSpec::new("username", "", "The user"),
    OptionSpec::new("password", "", "The user's password"),
    OptionSpec::new(
        "sink.delivery-guarantee",
        "",
        "With `exactly-once`, rows appear with checkpoints. The [default](sql-queries.md#delivery-guarantees) depends on the query. Not in Flink",
    ),
    OptionSpec::new("sink.buffer-flush.max-rows", "1000", "Writes a batch of this size; 0 for no limit"),
    OptionSpec::new("sink.buffer-flush.interval", "1 s", "Writes a batch of this age; 0 for the default"),
    SINK_PARALLELISM,
    OptionSpec::new(
        "lookup.cache",
        "NONE",
        "`PARTIAL` caches the rows of keys, and requires one of the next two options",
    ),
    OptionSpec::new("lookup.partial-cache.max-rows", "1000000", "The most keys that a process caches"),
    OptionSpec::new("lookup.partial-cache.expire-after-write", "", "How long a key is cached"),
    OptionSpec::new(
        "lookup.partial-cache.cache-missing-key",
        "true",
        "Keys without rows are cached too. `false` is not supported",
    ),
    OptionSpec::new("lookup.cache.max-rows", "", "With `lookup.cache.ttl`, the former way to enable the cache"),
    OptionSpec::new("lookup.cache.ttl", "", "See `lookup.cache.max-rows`"),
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
    /// As libpq takes it, with the password.
    address: String,
    table: String,
    columns: Vec<StoredColumn>,
    /// The number of declared columns, computed ones included.
    width: usize,
    cache: query::Cache,
    zone: Zone,
}

#[derive(Clone)]
struct StoredColumn {
    index: usize,
    /// As the database spells it.
    name: String,
    ty: DataType,
}

impl Database {
    pub(super) fn of(table: &Table, zone: &Zone) -> Result<Self, SqlError> {
        let options = Options::new(table, "");
        let mut columns = Vec::new();
        for (index, column) in physical(table) {
            if !values::is_supported(&column.ty) {
                let error = SqlError::unsupported(column.span, format!("the type {} in a jdbc table", column.ty));
                return Err(error.hint("declare the column as STRING, which also reads and writes json and jsonb"));
            }
            // Flink does not quote names, so the server folds them.
            let quoted = column.name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
            let name = quoted.map_or_else(|| column.name.to_ascii_lowercase(), str::to_owned);
            columns.push(StoredColumn { index, name, ty: column.ty.clone() });
        }
        let name = options.require("table-name")?;
        if !is_postgres_table_name(name) {
            let error =
                options.error("table-name", "must be a name such as visits, shop.visits or shop.\"Page views\"");
            return Err(error.hint("to read a query, create a view of it in the database"));
        }
        Ok(Self {
            address: url::address(&options)?,
            table: name.to_owned(),
            columns,
            width: table.columns.len(),
            cache: query::Cache::of(table)?,
            zone: zone.clone(),
        })
    }
}

/// A row as the server parses it.
#[derive(Clone, Record)]
struct Change {
    is_delete: bool,
    values: Vec<Option<String>>,
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.values.serialize(serializer)
    }
}

fn sink(&Target { table, zone, needs_transactions }: &Target<'_>) -> Result<TableSink, SqlError> {
    let options = Options::new(table, "");
    let Database { address, table: name, columns, zone, .. } = Database::of(table, zone)?;
    let sink = PostgresSink::table(&address, &name, columns.iter().map(|column| &column.name)).with_documents_as_text();
    let guarantee = delivery_guarantee(&options)?;
    let mut sink = match guarantee {
        Some(guarantee) => sink.with_delivery_guarantee(guarantee),
        None if needs_transactions => sink.with_exactly_once_if_possible(),
        None => sink,
    };
    let is_transactional = guarantee.map_or(needs_transactions, |it| it == DeliveryGuarantee::ExactlyOnce);
    if let Some(rows) = options.get::<u32>("sink.buffer-flush.max-rows")? {
        sink = sink.with_batch_size(if rows == 0 { usize::MAX } else { rows as usize });
    }
    if let Some(interval) =
        options.get::<Duration>("sink.buffer-flush.interval")?.filter(|interval| !interval.is_zero())
    {
        sink = sink.with_batch_interval(interval);
    }
    let changes = if table.primary_key.is_empty() { Changes::InsertOnly } else { Changes::Upsert };
    if changes == Changes::Upsert {
        let key = columns.iter().filter(|column| table.primary_key.contains(&column.index));
        sink = sink.with_key(key.map(|column| &column.name)).with_deletes(|change: &Change| change.is_delete);
    }
    let encode = move |row: Row| Change {
        is_delete: row.kind.is_retraction(),
        values: columns.iter().map(|column| values::write(row.get(column.index), &column.ty, &zone)).collect(),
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
    let buffering = Buffering { is_transactional, compaction: None };
    Ok(TableSink { buffering, ..TableSink::new(changes, Box::new(add)) })
}
