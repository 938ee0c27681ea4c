//! The options of Iceberg tables and catalogs. Flink accepts any key, so unknown ones are refused only if ignoring them would do harm.

use perennial_connectors::IcebergTable;
use perennial_sql_planner::table::{Table, TableOption};
use perennial_sql_planner::{Span, SqlError, secrets};
use perennial_types::config::Misspelling;

use super::ICEBERG;
use crate::connect::SINK_PARALLELISM;
use crate::options::{OptionSpec, Options};

pub(super) const UPSERT_ENABLED: &str = "write.upsert.enabled";

pub(super) const TABLE_WIDE_DELETES: &str = "write.upsert.table-wide-deletes";

pub(super) const SSE_TYPE: &str = "s3.sse.type";

pub(super) const REMOTE_SIGNING: &str = "s3.remote-signing-enabled";

pub(super) const OWN: &[OptionSpec] = &[
    OptionSpec::new("catalog-type", "", "Required: `rest` or `hadoop`"),
    OptionSpec::new("catalog-impl", "", "An alternative to `catalog-type`: the class of one of these catalogs"),
    OptionSpec::new("uri", "", "Required for a REST catalog: its address, without `/v1`"),
    OptionSpec::new("base-namespace", "", "The namespace that contains the catalog's databases"),
    OptionSpec::new("catalog-database", "", "The Iceberg namespace; by default the SQL table's database"),
    OptionSpec::new("catalog-table", "", "The table's name in the Iceberg catalog; by default the SQL table's name"),
    OptionSpec::new(
        "partitioning",
        "",
        "Partition transforms for a new table, such as `day(ts), bucket(16, id)`, in addition to `PARTITIONED BY`. Not in Flink",
    ),
    OptionSpec::new(
        "write.distribution-mode",
        "none",
        "`hash` or `range` shuffles appended rows by the columns of `PARTITIONED BY`, which gives fewer files",
    ),
    OptionSpec::new(
        UPSERT_ENABLED,
        "",
        "With a primary key, inserted rows replace those with the same key. `false` appends them, whatever the table's property says",
    ),
    OptionSpec::new("upsert-enabled", "", "The same, but not stored as a property of a new table"),
    OptionSpec::new(
        TABLE_WIDE_DELETES,
        "false",
        "Allows [upserts](iceberg.md#upserts) whose key does not determine the partition. Not in Flink",
    ),
    SINK_PARALLELISM,
    OptionSpec::new("write-parallelism", "", "The same as `sink.parallelism`"),
    OptionSpec::new("catalog-name", "", "No effect"),
    OptionSpec::new("io-impl", "", "No effect"),
    OptionSpec::new("cache-enabled", "", "No effect"),
    OptionSpec::new("property-version", "", "No effect"),
];

pub(super) const CATALOG_PROPERTIES: &[OptionSpec] = &[
    OptionSpec::new(
        "warehouse",
        "",
        "The name or location that is sent to a REST catalog. Required for a Hadoop catalog: its directory or S3 location",
    ),
    OptionSpec::new("prefix", "", "The path prefix of a REST catalog that does not announce its own"),
    OptionSpec::new("header.*", "", "An HTTP header for each request to the catalog"),
    OptionSpec::new("token", "", "A bearer token for the catalog"),
    OptionSpec::new("credential", "", "`CLIENT_ID:SECRET`, to get and renew tokens with OAuth 2"),
    OptionSpec::new("scope", "catalog", "The OAuth 2 scope of the tokens requested with `credential`"),
    OptionSpec::new("audience", "", "The OAuth 2 audience of these tokens"),
    OptionSpec::new("resource", "", "The OAuth 2 resource of these tokens"),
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
    OptionSpec::new("s3.session-token", "", "The token that belongs to these keys, if they are temporary"),
    OptionSpec::new("client.region", "", "The S3 region for this table. Overrides the TaskManagers' `s3.region`"),
    OptionSpec::new("s3.region", "", "The same as `client.region`"),
    OptionSpec::new(SSE_TYPE, "", "`none` declines a catalog's encryption settings, which are not supported"),
    OptionSpec::new(REMOTE_SIGNING, "", "`false` declines a catalog's remote signing, which is not supported"),
];

const PROPERTY: &str = "[Properties](iceberg.md#table-properties) of a new table";

pub(super) const TABLE_PROPERTIES: &[OptionSpec] = &[
    OptionSpec::new(
        "format-version",
        "2",
        "The format version of a new table: 2 or 3. With 1 it gets version 2, and a warning",
    ),
    OptionSpec::new("write.*", "", PROPERTY),
    OptionSpec::new("read.*", "", PROPERTY),
    OptionSpec::new("commit.*", "", PROPERTY),
    OptionSpec::new("history.*", "", PROPERTY),
];

const ONLY_DEFAULT: &str = "Only the default is supported";

pub(super) const FIXED: &[OptionSpec] = &[
    OptionSpec::new("write.format.default", "parquet", ONLY_DEFAULT),
    OptionSpec::new("write-format", "parquet", ONLY_DEFAULT),
    OptionSpec::new("branch", "main", ONLY_DEFAULT),
    OptionSpec::new("overwrite-enabled", "false", ONLY_DEFAULT),
    OptionSpec::new("rest.auth.type", "oauth2", "`oauth2` or `none`"),
    OptionSpec::new("rest.sigv4-enabled", "false", ONLY_DEFAULT),
];

pub(super) const UNSUPPORTED: &[(&str, &str)] = &[
    ("location", "create the table with another engine, or set 'write.data.path'"),
    ("equality-field-columns", "declare these columns as the PRIMARY KEY"),
    IcebergTable::REFUSED_SETTINGS[0],
    ("encryption", "the sink cannot encrypt files; set the default encryption of the bucket instead"),
    IcebergTable::REFUSED_SETTINGS[1],
];

pub(super) fn among<'a>(table: &'a Table, specs: &'a [OptionSpec]) -> impl Iterator<Item = &'a TableOption> {
    table.options.iter().filter(|option| specs.iter().any(|spec| spec.matches(&option.key)))
}

/// Whether the connector neither reads nor refuses the option.
pub(in crate::connect) fn is_unknown(key: &str) -> bool {
    key != "connector"
        && !ICEBERG.options().any(|spec| spec.matches(key))
        && !UNSUPPORTED.iter().any(|(start, _)| key.starts_with(start))
}

/// Keys of Iceberg's other file systems and of Hadoop, which would otherwise count as misspelled.
const OF_OTHER_PROGRAMS: [&str; 3] = ["oss.endpoint", "s3.path.style.access", "s3a.endpoint"];

fn exact_keys() -> impl Iterator<Item = &'static str> {
    ICEBERG.options().map(|spec| spec.key).filter(|key| !key.contains('*'))
}

/// Why an option of a catalog must be refused instead of ignored.
pub(in crate::connect) fn misspelled_in_catalog(key: &str) -> Option<Misspelling<&'static str>> {
    if is_unknown(key) && !OF_OTHER_PROGRAMS.contains(&key) {
        Misspelling::find(key, exact_keys())
    } else {
        misspelled_property(key)
    }
}

/// Why an option must be refused instead of stored as a table property.
pub(in crate::connect) fn misspelled_property(key: &str) -> Option<Misspelling<&'static str>> {
    let is_passed_on = TABLE_PROPERTIES.iter().any(|spec| spec.matches(key)) && exact_keys().all(|known| known != key);
    let of_option = || is_passed_on.then(|| Misspelling::find(key, exact_keys()))?;
    IcebergTable::intended_property(key).map(Misspelling::Of).or_else(of_option)
}

/// The unknown options that are accepted. Passwords and misspelled options are refused.
pub(super) fn unknown(table: &Table) -> impl Iterator<Item = &TableOption> {
    let is_misspelled = |key: &str| SqlError::new(Span::default(), "").suggest(key, exact_keys()).hint.is_some();
    table.options.iter().filter(move |TableOption { key, value, .. }| {
        is_unknown(key) && !is_misspelled(key) && secrets::shown(key, value) == *value
    })
}

/// The options that become properties of a new table. Everyone who reads the table sees those, so settings of clients are left out.
pub(super) fn table_properties(table: &Table) -> impl Iterator<Item = &TableOption> {
    let of_clients = ["adls.", "client.", "fs.", "gcs.", "hadoop.", "oss.", "rest.", "s3."];
    let others = unknown(table).filter(move |option| !of_clients.iter().any(|start| option.key.starts_with(start)));
    // A stored table may have misspelled ones, which the sink would refuse.
    among(table, TABLE_PROPERTIES).chain(others).filter(|option| misspelled_property(&option.key).is_none())
}

pub(super) fn check_fixed(options: &Options<'_>) -> Result<(), SqlError> {
    options.choice("format-version", &[("1", ()), ("2", ()), ("3", ())])?;
    let is_refused = |spec: &&OptionSpec| {
        let value = options.text(spec.key).unwrap_or(spec.default).to_ascii_lowercase();
        value != spec.default && (spec.key, value.as_str()) != ("rest.auth.type", "none")
    };
    let Some(spec) = FIXED.iter().find(is_refused) else { return Ok(()) };
    let hint = if spec.key.starts_with("rest.") {
        "authenticate with 'token', 'credential' or 'header.Authorization'"
    } else {
        "remove the option: the sink adds Parquet files to the main branch"
    };
    Err(options.error(spec.key, format!("must be `{}`", spec.default)).hint(hint))
}

/// `None` if the table does not say.
pub(super) fn upserts(options: &Options<'_>) -> Result<Option<bool>, SqlError> {
    Ok(options.get("upsert-enabled")?.or(options.get(UPSERT_ENABLED)?))
}

/// The columns and transforms of `partitioning`, which is written as in Spark: `days(ts), bucket(16, id)`.
pub(super) fn transforms(text: &str) -> Option<Vec<(&str, String)>> {
    text.trim().strip_suffix(')')?.split(')').map(transform).collect()
}

fn transform(call: &str) -> Option<(&str, String)> {
    let (name, arguments) = call.trim().trim_start_matches(',').split_once('(')?;
    let name = name.trim().to_ascii_lowercase();
    let number = |text: &str| text.parse::<u32>().ok().filter(|number| *number > 0);
    let arguments = Vec::from_iter(arguments.split(',').map(|text| text.trim().trim_matches('`')));
    match (name.trim_end_matches('s'), arguments.as_slice()) {
        (name @ ("year" | "month" | "day" | "hour"), [column]) => Some((column, name.to_owned())),
        (name @ ("bucket" | "truncate"), [first, second]) => {
            let (number, column) = number(first).zip(Some(*second)).or(number(second).zip(Some(*first)))?;
            Some((column, format!("{name}[{number}]")))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transforms_are_written_as_in_spark() {
        let parsed = transforms(" Days(`t s`) ,bucket(16, id), truncate(name, 4) ").unwrap();
        assert_eq!(parsed, [("t s", "day".into()), ("id", "bucket[16]".into()), ("name", "truncate[4]".into())]);
        for invalid in ["", "ts", "day(ts", "bucket(id)", "bucket(0, id)", "day(ts), id", "week(ts)"] {
            assert_eq!(transforms(invalid), None, "{invalid}");
        }
    }
}
