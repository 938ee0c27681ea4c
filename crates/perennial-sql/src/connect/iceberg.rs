//! The connector `iceberg`.

mod types;

use std::num::NonZeroU32;

use perennial::DataStream;
use perennial_connectors::{IcebergSink, IcebergSinks, IcebergTable};
use perennial_sql_expr::{Field, Row};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table, TableOption, check_iceberg_catalog};

use super::columns::physical;
use super::{ConnectorSpec, SINK_PARALLELISM, TableSink, Target, parallelism, partition_by};
use crate::formats::NamedColumns;
use crate::options::{OptionSpec, Options};

pub(super) const ICEBERG: ConnectorSpec = ConnectorSpec {
    name: "iceberg",
    description: "A sink that appends to a [table of Apache Iceberg](iceberg.md) in a REST catalog, exactly once.",
    metadata: "",
    options: &[OPTIONS, CATALOG_PROPERTIES, TABLE_PROPERTIES, FIXED],
    unsupported: &[
        ("rest.sigv4", "authenticate with 'token' or 'credential'"),
        ("branch", "remove the option; the sink writes the main branch only"),
    ],
    // Another type of catalog is the first thing to report, before its options.
    table_keys: |table| check_iceberg_catalog(&table.options, table.span).map(|()| Vec::new()),
    source: None,
    sink: Some(sink),
};

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("catalog-type", "", "Required: the catalog type. Only `rest` is supported"),
    OptionSpec::new(
        "catalog-impl",
        "",
        "An alternative to `catalog-type`. Only `org.apache.iceberg.rest.RESTCatalog` is supported",
    ),
    OptionSpec::new("uri", "", "Required: the catalog's address, without `/v1`"),
    OptionSpec::new("catalog-database", "", "The Iceberg namespace; by default the SQL table's database"),
    OptionSpec::new("catalog-table", "", "The table's name in the Iceberg catalog; by default the SQL table's name"),
    OptionSpec::new(
        "partitioning",
        "",
        "Time-based partition transforms for a table that the sink creates, such as `day(ts)`, in addition to \
         `PARTITIONED BY`. Not in Flink",
    ),
    OptionSpec::new(
        "write.distribution-mode",
        "none",
        "`hash` shuffles rows by the columns of `PARTITIONED BY`, which gives fewer files",
    ),
    SINK_PARALLELISM,
    OptionSpec::new("write-parallelism", "", "The same as `sink.parallelism`"),
    OptionSpec::new("catalog-name", "", "No effect"),
    OptionSpec::new("io-impl", "", "No effect"),
    OptionSpec::new("cache-enabled", "", "No effect"),
    OptionSpec::new("property-version", "", "No effect"),
];

const CATALOG_PROPERTIES: &[OptionSpec] = &[
    OptionSpec::new("warehouse", "", "The warehouse name or location that is sent to the REST catalog"),
    OptionSpec::new("token", "", "A bearer token for the catalog"),
    OptionSpec::new("credential", "", "`CLIENT_ID:SECRET`, to get and renew tokens with OAuth 2"),
    OptionSpec::new("scope", "catalog", "The OAuth 2 scope of the tokens requested with `credential`"),
    OptionSpec::new("oauth2-server-uri", "", "The OAuth 2 token endpoint; by default the catalog's own"),
    OptionSpec::new("s3.endpoint", "", "The S3 endpoint for this table. Overrides the TaskManagers' `s3.endpoint`"),
    OptionSpec::new(
        "s3.path-style-access",
        "",
        "Whether to use path-style S3 URLs for this table. Overrides the TaskManagers' `s3.path.style.access`",
    ),
    OptionSpec::new(
        "s3.access-key-id",
        "",
        "The S3 access key for this table. Overrides the TaskManagers' `s3.access-key`",
    ),
    OptionSpec::new(
        "s3.secret-access-key",
        "",
        "The S3 secret key for this table. Overrides the TaskManagers' `s3.secret-key`",
    ),
    OptionSpec::new("client.region", "", "The S3 region for this table. Overrides the TaskManagers' `s3.region`"),
];

const PROPERTY: &str = "Iceberg table properties, used if the sink creates the table";

const TABLE_PROPERTIES: &[OptionSpec] = &[
    OptionSpec::new("write.*", "", PROPERTY),
    OptionSpec::new("read.*", "", PROPERTY),
    OptionSpec::new("commit.*", "", PROPERTY),
    OptionSpec::new("history.*", "", PROPERTY),
];

const ONLY_DEFAULT: &str = "Only the default is supported";

const FIXED: &[OptionSpec] = &[
    OptionSpec::new("format-version", "2", ONLY_DEFAULT),
    OptionSpec::new("write.format.default", "parquet", ONLY_DEFAULT),
    OptionSpec::new("write.upsert.enabled", "false", ONLY_DEFAULT),
    OptionSpec::new("upsert-enabled", "false", ONLY_DEFAULT),
];

fn options_among<'a>(table: &'a Table, specs: &'a [OptionSpec]) -> impl Iterator<Item = &'a TableOption> {
    table.options.iter().filter(|option| specs.iter().any(|spec| spec.matches(&option.key)))
}

/// The table without its columns.
fn locate(table: &Table) -> Result<IcebergTable, SqlError> {
    let options = Options::new(table, "");
    let uri = options.require("uri")?;
    if !uri.starts_with("http://") && !uri.starts_with("https://") {
        return Err(options.error("uri", "must begin with http:// or https://"));
    }
    options.flag("s3.path-style-access")?;
    let located = IcebergTable::new(uri, options.require("catalog-database")?, options.require("catalog-table")?);
    Ok(options_among(table, CATALOG_PROPERTIES)
        .fold(located, |located, it| located.with_catalog_property(&it.key, &it.value)))
}

/// Asks the catalog.
pub(super) fn columns(table: &Table) -> Result<Option<Vec<Field>>, SqlError> {
    let error = |message: String| {
        SqlError::new(table.span, message)
            .hint("to plan the statement without contacting the Iceberg catalog, declare the columns with CREATE TABLE")
    };
    let Some(schema) = locate(table)?.load_schema().map_err(|cause| error(cause.to_string()))? else { return Ok(None) };
    types::sql_fields(&schema)
        .map(Some)
        .ok_or_else(|| error(format!("a column of the Iceberg table `{}` has no matching SQL type", table.name)))
}

/// `None` if the catalog does not answer.
pub(super) fn has_rows(table: &Table) -> Option<bool> {
    locate(table).ok()?.has_records().ok()
}

fn declare(table: &Table) -> Result<IcebergTable, SqlError> {
    let mut declared = options_among(table, TABLE_PROPERTIES)
        .fold(locate(table)?, |declared, it| declared.with_property(&it.key, &it.value));
    for (_, column) in physical(table) {
        let unsupported = || SqlError::unsupported(column.span, format!("the type {} in an iceberg table", column.ty));
        let add = if column.not_null { IcebergTable::with_required_column } else { IcebergTable::with_column };
        declared = add(declared, &column.name, &types::of_sql(&column.ty).ok_or_else(unsupported)?.to_string());
    }
    let identities =
        table.partitioned_by.iter().filter_map(|index| Some((table.columns.get(*index)?.name.as_str(), "identity")));
    let expected = "a list of `year`, `month`, `day` or `hour` transforms of columns, such as `day(ts)`";
    let times: Option<Vec<_>> = Options::new(table, "")
        .parse("partitioning", expected, |text| text.split(',').map(time_partition).collect())?;
    Ok(identities
        .chain(times.unwrap_or_default())
        .fold(declared, |declared, (column, transform)| declared.with_partition(column, transform)))
}

/// The column and the transform. Spark writes `days(ts)`.
fn time_partition(text: &str) -> Option<(&str, &str)> {
    let (name, column) = text.trim().strip_suffix(')')?.split_once('(')?;
    let name = name.trim().trim_end_matches(['s', 'S']);
    Some((
        column.trim().trim_matches('`'),
        ["year", "month", "day", "hour"].into_iter().find(|it| it.eq_ignore_ascii_case(name))?,
    ))
}

fn sink(&Target { table, .. }: &Target<'_>) -> Result<TableSink, SqlError> {
    let options = Options::new(table, "");
    if let Some(spec) =
        FIXED.iter().find(|spec| options.text(spec.key).is_some_and(|value| !value.eq_ignore_ascii_case(spec.default)))
    {
        let error = options.error(spec.key, format!("must be `{}`", spec.default));
        return Err(error.hint("the sink only appends Parquet files to tables of format version 2"));
    }
    let columns = NamedColumns::new(physical(table));
    let mut sink = IcebergSink::with_encoder(declare(table)?, move |row: &Row, out| out.fill(&columns.of(row)));
    if let Some(writers) =
        options.get("write-parallelism")?.map(NonZeroU32::get).or(parallelism(table, SINK_PARALLELISM)?)
    {
        sink = sink.with_write_parallelism(writers);
    }
    let shuffles = options.choice("write.distribution-mode", &[("none", false), ("hash", true)])? == Some(true);
    let key = Some(table.partitioned_by.clone()).filter(|key| shuffles && !key.is_empty());
    let add = move |rows: &DataStream<Row>| {
        key.map_or_else(|| rows.clone(), |key| partition_by(rows, key)).sink_to_iceberg(sink)
    };
    Ok(TableSink { has_committer: true, ..TableSink::new(Changes::InsertOnly, Box::new(add)) })
}
