//! The part of a table's declaration that a restore compares. Every option counts, unless it is listed here as harmless.

use std::collections::BTreeMap;

use perennial_sql_expr::{DataType, Expr, ExprKind, Value};
use perennial_sql_planner::physical::{Lookup, Operator, Source, Usage};
use perennial_sql_planner::secrets;
use perennial_sql_planner::table::{ColumnKind, Table, TableOption};
use perennial_types::layout::{DefinitionPart, TableDeclaration, WatermarkDeclaration};

use crate::connect::{is_iceberg_table, option_spec};
use crate::definition::IDENTITY;
use crate::operators::lineage::Lineage;
use crate::options::matches;

/// The keys, without the prefix of their format, of the options that change no row which was read or written before. One `*` stands
/// for any text.
const HARMLESS: &[&str] = &[
    // Servers, which are compared as a whole, and credentials.
    "url",
    "uri",
    "hosts",
    "hostname",
    "port",
    "schema-registry.url",
    "oauth2-server-uri",
    "s3.*",
    "client.region",
    "connection.*",
    "connect.*",
    "socket.timeout",
    "allow-insecure",
    "driver",
    "username",
    "password",
    "token",
    "credential",
    "scope",
    "audience",
    "resource",
    "rest.*",
    "header.*",
    "basic-auth.*",
    "bearer-auth.*",
    "ssl.*",
    "jdbc.properties.*",
    "properties.*",
    // The connector checks these against its stored position.
    "slot.name",
    "scan.changed-server",
    "server-id",
    "server-time-zone",
    "decoding.plugin.name",
    // TLS, publications, slots and locks, and options without effect.
    "debezium.*",
    // Parallelism, batching, retries, caching and pace.
    "sink.*",
    "lookup.*",
    "scan.parallelism",
    "scan.fetch-size",
    "scan.auto-commit",
    "scan.incremental.*",
    "scan.snapshot.fetch.size",
    "scan.lsn-commit.checkpoints-num-delay",
    "scan.topic-partition-discovery.interval",
    "scan.watermark.*",
    "source.monitor-interval",
    "chunk-*",
    "heartbeat.interval",
    "heartbeat.interval.ms",
    "rows-per-second",
    "failure-handler",
    "document-type",
    "cache-enabled",
    "decode.json-parser.enabled",
    // The rows so far had no such error, or they were read under the old setting on purpose.
    "scan.cascading-foreign-keys",
    "scan.cdc-events-duplicate",
    "ignore-parse-errors",
    "fail-on-missing-field",
    // Each file or message describes its own encoding.
    "codec",
    "compression",
    "subject",
    "schema-registry.subject",
    "write.*",
    "write-parallelism",
    "upsert-enabled",
    "read.*",
    "commit.*",
    "history.*",
    "format-version",
    "partitioning",
    "property-version",
    "io-impl",
    "catalog-impl",
    "catalog-type",
    // Generated rows have no other run to differ from, and a sequence continues to its new end.
    "fields.*",
    "number-of-rows",
    "print-identifier",
    "standard-error",
];

/// The options that count although a harmless pattern matches them.
const EXCEPTIONS: &[&str] =
    &["properties.isolation.level", "debezium.skipped.operations", "fields.*.kind", "fields.*.start"];

/// The declaration of the table that an operator reads or writes.
pub(crate) fn of(operator: &Operator) -> Option<TableDeclaration> {
    let (Operator::Source(Source { table, .. }) | Operator::Lookup(Lookup { table, .. }) | Operator::Sink(table)) =
        operator
    else {
        return None;
    };
    let mut declaration = TableDeclaration::default();
    declaration.name = format!("{}.{}", table.database, table.name);
    declaration.address = table.address();
    let counted = table.options.iter().filter(|option| counts(table, option, operator));
    let options = counted.map(|TableOption { key, value, .. }| {
        (DefinitionPart::TableOption(key).to_string(), secrets::stored(key, value))
    });
    declaration.options = options.chain(in_url(table)).collect();
    if let Operator::Source(Source { usage, .. }) = operator {
        declaration.watermark = table.watermark.as_ref().map(|watermark| describe_watermark(table, &watermark.expr));
        for (index, column) in
            table.columns.iter().enumerate().filter(|(_, it)| !matches!(it.kind, ColumnKind::Computed(_)))
        {
            add_types(&column.name, &column.ty, usage.get(index).unwrap_or(&Usage::Whole), &mut declaration.types);
        }
    }
    Some(declaration)
}

fn describe_watermark(table: &Table, expr: &Expr) -> WatermarkDeclaration {
    let (time, delay_ms) = match (&expr.kind, expr.operands()) {
        (
            ExprKind::Call("-", _),
            [time, Expr { kind: ExprKind::Literal(Value::Int(delay)), ty: DataType::IntervalMillis }],
        ) => (time, *delay),
        _ => (expr, 0),
    };
    let mut declaration = WatermarkDeclaration::default();
    declaration.expression = secrets::extract(&Lineage::of_columns(table.fields()).describe(time)).0;
    declaration.delay_ms = delay_ms;
    declaration
}

fn is_harmless(key: &str) -> bool {
    let is_in = |patterns: &[&str]| patterns.iter().any(|pattern| matches(pattern, key));
    is_in(HARMLESS) && !is_in(EXCEPTIONS)
}

fn counts(table: &Table, TableOption { key, value, .. }: &TableOption, operator: &Operator) -> bool {
    let (own_key, spec) = option_spec(table, key);
    let is_for_reading = key.starts_with("scan.") || key.starts_with("source.") || key == "properties.isolation.level";
    let is_default = spec.is_some_and(|spec| spec.default.eq_ignore_ascii_case(value.trim()));
    let is_table_property = spec.is_none() && is_iceberg_table(table);
    let is_unused = is_table_property || is_for_reading && matches!(operator, Operator::Sink(_));
    !(IDENTITY.contains(&key.as_str()) || is_harmless(own_key) || is_default || is_unused)
}

/// The database and the schema that a JDBC URL selects.
fn in_url(table: &Table) -> impl Iterator<Item = (String, String)> {
    let url = table.value("url").map(|url| secrets::stored("url", url)).unwrap_or_default();
    let (location, parameters) = url.split_once('?').unwrap_or((&url, ""));
    let database = location.split_once("://").and_then(|(_, rest)| rest.split_once('/')).map(|(_, database)| database);
    let schema = parameters.split('&').find_map(|pair| pair.strip_prefix("currentSchema="));
    let found = [("database", database), ("schema", schema)];
    found.map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).into_iter().flatten()
}

/// The name and type of a column, in a text that a wider type with the same values shares.
pub(crate) fn describe_column(name: &str, ty: &DataType) -> String {
    let mut types = BTreeMap::new();
    add_types(name, ty, &Usage::Whole, &mut types);
    Vec::from_iter(types.iter().map(|(name, ty)| format!("column {name} as {ty}"))).join(", ")
}

/// Describes a column, or each field of it that is read, so that a wider type with the same values has the same text.
fn add_types(name: &str, ty: &DataType, usage: &Usage, types: &mut BTreeMap<String, String>) {
    let text = match ty {
        _ if *usage == Usage::Unused => return,
        DataType::Row(fields) => {
            for (index, field) in fields.iter().enumerate() {
                let usage = if let Usage::Fields(usages) = usage { usages.get(index) } else { None };
                add_types(&format!("{name}.{}", field.name), &field.ty, usage.unwrap_or(&Usage::Whole), types);
            }
            return;
        }
        DataType::Array(element) | DataType::Multiset(element) | DataType::Map(_, element) => {
            return add_types(&format!("{name}[]"), element, &Usage::Whole, types);
        }
        DataType::TinyInt | DataType::SmallInt | DataType::Int | DataType::BigInt => "an integer".to_owned(),
        DataType::Decimal(_, scale) => format!("DECIMAL with scale {scale}"),
        other => other.to_string(),
    };
    types.insert(name.to_owned(), text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::CONNECTORS;
    use crate::formats::FORMATS;

    /// The options that decide which rows a table has, or their values.
    const COUNTED: &str = "
        allow-comments array-element-delimiter base-namespace branch
        catalog-name changelog-mode charset debezium.skipped.operations
        disable-quote-character encode.decimal-as-plain-number encode.ignore-null-fields encoding endianness escape-character
        field-delimiter fields.#.kind fields.#.start header ignore-blank-rows ignore-first-line key.fields key.fields-prefix
        map-null-key.literal map-null-key.mode multi-line null-literal overwrite-enabled partition.default-name prefix
        quote-character scan.bounded.mode
        scan.bounded.specific-offsets scan.bounded.timestamp-millis scan.startup.mode scan.startup.specific-offsets
        scan.startup.timestamp-millis schema schema-include source.charset timestamp-format.standard timestamp.time.unit
        timestamp_mapping.legacy utc-timezone value.fields-include warehouse
        write-bigdecimal-in-scientific-notation write-format";

    #[test]
    fn the_watermark_of_a_table_keeps_its_text() {
        let script = "
            CREATE TABLE t (ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND)
            WITH ('connector' = 'datagen');
            CREATE TABLE o (ms BIGINT) WITH ('connector' = 'blackhole');
            INSERT INTO o SELECT ms FROM t";
        let plan =
            crate::job::only_insert(&mut perennial_sql_planner::Session::new(), "test.sql", script).unwrap().plan;
        let text = serde_json::to_string(&of(&plan.steps[0].operator)).unwrap();
        assert!(text.contains(r#""watermark":{"expression":"TO_TIMESTAMP_LTZ(ms, 3)","delay_ms":5000}"#), "{text}");
    }

    #[test]
    fn each_option_is_harmless_or_known_to_count() {
        let of_connectors = CONNECTORS.iter().flat_map(|connector| connector.options());
        let keys = of_connectors.chain(FORMATS.iter().flat_map(|format| format.options)).map(|option| option.key);
        let counted =
            std::collections::BTreeSet::from_iter(keys.filter(|key| !is_harmless(key) && !IDENTITY.contains(key)));
        assert_eq!(
            Vec::from_iter(counted),
            Vec::from_iter(COUNTED.split_whitespace()),
            "add the option to HARMLESS or to COUNTED"
        );
    }
}
