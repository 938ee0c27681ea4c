//! The connector `iceberg`.

pub(super) mod options;
mod types;

use std::num::NonZeroU32;

use perennial::{DataStream, UserError};
use perennial_connectors::{IcebergSink, IcebergSinks, IcebergTable};
use perennial_sql_expr::Row;
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, IcebergCatalog, IcebergSchema, Table};
use perennial_types::{Warning, WarningKind};

use super::columns::physical;
use super::sink_check::Checks;
use super::{ConnectorSpec, SINK_PARALLELISM, TableSink, Target, parallelism, partition_by};
use crate::formats::NamedColumns;
use crate::operators::upserts::Buffering;
use crate::options::Options;
use options::{
    CATALOG_PROPERTIES, FIXED, OWN, REMOTE_SIGNING, SSE_TYPE, TABLE_PROPERTIES, TABLE_WIDE_DELETES, UNSUPPORTED,
    UPSERT_ENABLED,
};

pub(super) const ICEBERG: ConnectorSpec = ConnectorSpec {
    name: "iceberg",
    description: "A sink that appends to a [table of Apache Iceberg](iceberg.md), or upserts and deletes by the primary key, exactly once.",
    metadata: "",
    options: &[OWN, CATALOG_PROPERTIES, TABLE_PROPERTIES, FIXED],
    unsupported: UNSUPPORTED,
    table_keys: |table| {
        // Another type of catalog is the first thing to report, before its options.
        IcebergCatalog::of(&table.options, table.span)?;
        Ok(options::unknown(table).map(|option| option.key.clone()).collect())
    },
    source: None,
    sink: Some(sink),
};

pub(crate) fn is_iceberg_table(table: &Table) -> bool {
    table.value("connector") == Some(ICEBERG.name)
}

/// The table without its columns.
fn locate(table: &Table) -> Result<IcebergTable, SqlError> {
    let options = Options::new(table, "");
    options.flag("s3.path-style-access")?;
    if options.text(SSE_TYPE).is_some_and(|value| !value.eq_ignore_ascii_case("none")) {
        return Err(options.error(SSE_TYPE, "must be `none`").hint("set the default encryption of the bucket instead"));
    }
    if options.flag(REMOTE_SIGNING)? {
        return Err(options.error(REMOTE_SIGNING, "must be `false`").hint("let the catalog vend credentials"));
    }
    let (database, name) = (options.require("catalog-database")?, options.require("catalog-table")?);
    let namespace =
        options.text("base-namespace").map_or_else(|| database.to_owned(), |base| format!("{base}.{database}"));
    let located = match IcebergCatalog::of(&table.options, table.span)? {
        IcebergCatalog::Hadoop => IcebergTable::in_hadoop_catalog(options.require("warehouse")?, &namespace, name),
        IcebergCatalog::Rest => {
            let uri = options.require("uri")?;
            if !uri.starts_with("http://") && !uri.starts_with("https://") {
                return Err(options.error("uri", "must begin with http:// or https://"));
            }
            IcebergTable::new(uri, &namespace, name)
        }
    };
    Ok(options::among(table, CATALOG_PROPERTIES)
        .fold(located, |located, it| located.with_catalog_property(&it.key, &it.value)))
}

/// Asks the catalog.
pub(super) fn schema(table: &Table) -> Result<Option<IcebergSchema>, SqlError> {
    let error = |message: String| {
        SqlError::new(table.span, message)
            .hint("to plan the statement without contacting the Iceberg catalog, declare the columns with CREATE TABLE")
    };
    let loaded = locate(table)?.load_schema().map_err(|cause| error(perennial_types::error_chain(&*cause)))?;
    let Some((schema, upserts)) = loaded else { return Ok(None) };
    let columns = types::sql_fields(&schema)
        .ok_or_else(|| error(format!("a column of the Iceberg table `{}` has no matching SQL type", table.name)))?;
    let primary_key = types::identifier_columns(&schema).unwrap_or_default();
    let option =
        upserts.filter(|_| !primary_key.is_empty()).map(|value| (UPSERT_ENABLED.to_owned(), value.to_string()));
    Ok(Some(IcebergSchema { columns, primary_key, options: option.into_iter().collect() }))
}

/// Asks the catalog.
pub(super) fn has_rows(table: &Table) -> Result<bool, UserError> {
    locate(table)?.has_records()
}

pub(super) fn create(table: &Table) -> Result<(), SqlError> {
    let created = declare(table)?.create_if_missing();
    created.map_err(|cause| SqlError::new(table.span, perennial_types::error_chain(&*cause)))
}

fn declare(table: &Table) -> Result<IcebergTable, SqlError> {
    let options = Options::new(table, "");
    options::check_fixed(&options)?;
    options.flag(TABLE_WIDE_DELETES)?;
    let properties = options::table_properties(table);
    let mut declared = properties.fold(locate(table)?, |declared, it| declared.with_property(&it.key, &it.value));
    for (_, column) in physical(table) {
        let unsupported = || SqlError::unsupported(column.span, format!("the type {} in an iceberg table", column.ty));
        let add = if column.not_null { IcebergTable::with_required_column } else { IcebergTable::with_column };
        declared = add(declared, &column.name, &types::of_sql(&column.ty).ok_or_else(unsupported)?.to_string());
    }
    let name = |index: &usize| Some(table.columns.get(*index)?.name.as_str());
    let identities = table.partitioned_by.iter().filter_map(name).map(|column| (column, "identity".to_owned()));
    let expected = "a list of `year`, `month`, `day`, `hour`, `bucket` or `truncate` transforms, such as `day(ts), bucket(16, id)`";
    let transforms = options.parse("partitioning", expected, options::transforms)?.unwrap_or_default();
    let partitioned =
        identities.chain(transforms).fold(declared, |it, (column, transform)| it.with_partition(column, &transform));
    Ok(partitioned.with_primary_key(table.primary_key.iter().filter_map(name).map(str::to_owned).collect()))
}

/// Whether the sink replaces rows. `None` leaves it to the table to refuse appends.
fn upserts(table: &Table, is_updating: bool) -> Result<Option<bool>, SqlError> {
    let options = Options::new(table, "");
    match options::upserts(&options)? {
        Some(true) if table.primary_key.is_empty() => {
            Err(options.error(UPSERT_ENABLED, "needs a primary key").hint("declare a PRIMARY KEY (…) NOT ENFORCED"))
        }
        chosen if !table.primary_key.is_empty() => Ok(Some(is_updating || chosen != Some(false))),
        chosen => Ok(chosen),
    }
}

fn sink(&Target { table, is_updating, ref explainer, .. }: &Target<'_>) -> Result<TableSink, SqlError> {
    let (options, upserts) = (Options::new(table, ""), upserts(table, is_updating)?);
    let declared = upserts.into_iter().fold(declare(table)?, IcebergTable::with_upserts);
    let (columns, explainer) = (NamedColumns::new(physical(table)), explainer.clone());
    let mut sink = IcebergSink::with_encoder(
        declared,
        move |row: &Row, out| out.fill(&columns.of(row)).map_err(|error| explainer.explain(row, error)),
        |row| row.kind.is_retraction(),
    );
    let checks = Checks { always: None, with_rejects: Some(sink.record_check()) };
    let own_parallelism = options.get("write-parallelism")?.map(NonZeroU32::get);
    if let Some(writers) = own_parallelism.or(parallelism(table, SINK_PARALLELISM)?) {
        sink = sink.with_write_parallelism(writers);
    }
    let shuffles =
        options.choice("write.distribution-mode", &[("none", false), ("hash", true), ("range", true)])? == Some(true);
    // Upserts arrive partitioned by their key, but for the subtasks of `sink.parallelism`.
    let (changes, shuffle_key) = match upserts {
        Some(true) => (Changes::Upsert, own_parallelism.map(|_| table.primary_key.clone())),
        _ => (Changes::InsertOnly, Some(table.partitioned_by.clone()).filter(|key| shuffles && !key.is_empty())),
    };
    let add = move |rows: &DataStream<Row>| {
        shuffle_key.map_or_else(|| rows.clone(), |key| partition_by(rows, key)).sink_to_iceberg(sink)
    };
    let buffering = Buffering { is_transactional: true, compaction: None };
    Ok(TableSink { has_committer: true, buffering, checks, ..TableSink::new(changes, Box::new(add)) })
}

pub(super) fn warnings(table: &Table) -> Vec<Warning> {
    if !is_iceberg_table(table) {
        return Vec::new();
    }
    let name = &table.name;
    let misspelled =
        options::among(table, TABLE_PROPERTIES).filter(|it| options::misspelled_property(&it.key).is_some());
    let mut warnings = Vec::from_iter(options::unknown(table).chain(misspelled).map(|option| {
        WarningKind::NoEffect.warning(format!("the option `{}` of `{name}` has no effect on the sink", option.key))
    }));
    if table.value("format-version") == Some("1") {
        warnings.push(
            WarningKind::NoEffect
                .warning(format!("the sink does not write format version 1, so a new table `{name}` gets version 2")),
        );
    }
    warnings
}
