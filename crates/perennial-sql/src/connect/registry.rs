//! The table of connectors, and the checks that they share.

use perennial::DataStream;
use perennial_connectors::DeliveryGuarantee;
use perennial_sql_expr::Zone;
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, ColumnKind, Connectors, IcebergSchema, Table};
use perennial_types::config::Misspelling;

use super::watermark::WatermarkOptions;
use super::{REPEATS_CHANGES, SCAN_PARALLELISM, SINK_PARALLELISM, Scan, TableSink, TableSource, Target};
use super::{
    datagen, elasticsearch, filesystem, iceberg, jdbc, kafka, mysql_cdc, parallelism, postgres_cdc, print, probe,
};
use crate::formats::FORMATS;
use crate::options::{OptionSpec, Options};

type CheckSource = fn(&Scan<'_>) -> Result<TableSource, SqlError>;
type CheckSink = fn(&Target<'_>) -> Result<TableSink, SqlError>;

/// A value of the option `connector`.
pub struct ConnectorSpec {
    /// The value.
    pub name: &'static str,
    /// For the reference.
    pub description: &'static str,
    /// Its metadata columns, for the reference; empty if it has none.
    pub metadata: &'static str,
    /// In groups, which connectors share.
    pub(super) options: &'static [&'static [OptionSpec]],
    /// Options of Flink that are refused: how their keys begin, and what to do instead.
    pub(super) unsupported: &'static [(&'static str, &'static str)],
    /// The keys that depend on the table: those of its formats or its columns.
    pub(super) table_keys: fn(&Table) -> Result<Vec<String>, SqlError>,
    pub(super) source: Option<CheckSource>,
    pub(super) sink: Option<CheckSink>,
}

/// All connectors.
pub const CONNECTORS: &[ConnectorSpec] = &[
    kafka::KAFKA,
    kafka::UPSERT_KAFKA,
    filesystem::FILESYSTEM,
    jdbc::JDBC,
    postgres_cdc::POSTGRES_CDC,
    mysql_cdc::MYSQL_CDC,
    iceberg::ICEBERG,
    elasticsearch::ELASTICSEARCH_7,
    elasticsearch::ELASTICSEARCH_8,
    elasticsearch::OPENSEARCH,
    elasticsearch::OPENSEARCH_2,
    elasticsearch::OPENSEARCH_3,
    elasticsearch::ELASTICSEARCH_6,
    datagen::DATAGEN,
    print::PRINT,
    BLACKHOLE,
];

const BLACKHOLE: ConnectorSpec = ConnectorSpec {
    name: "blackhole",
    description: "A sink that discards all changes.",
    metadata: "",
    options: &[],
    unsupported: &[],
    table_keys: |_| Ok(Vec::new()),
    source: None,
    sink: Some(|_| Ok(TableSink::new(Changes::Retract, Box::new(DataStream::discard)))),
};

impl ConnectorSpec {
    /// Its options, without those of formats.
    pub fn options(&self) -> impl Iterator<Item = &'static OptionSpec> {
        self.options.iter().copied().flatten()
    }

    /// The connector of a table, all of whose options it knows.
    fn of(table: &Table) -> Result<&'static Self, SqlError> {
        if let Some(old) = table.option("connector.type") {
            return Err(SqlError::unsupported(old.key_span, "`connector.type`, an option of Flink before 1.11,").hint(
                "write 'connector' and the current option names, such as 'topic' for 'connector.topic' and 'format' for 'format.type'",
            ));
        }
        let option = table.option("connector").ok_or_else(|| Options::new(table, "").missing("connector"))?;
        let name = &option.value;
        let Some(connector) = CONNECTORS.iter().find(|connector| connector.name == name) else {
            let error = SqlError::new(option.value_span, format!("there is no connector `{name}`"));
            return Err(if name.ends_with("-cdc") && !name.starts_with("postgres") {
                error.hint("capture the changes with Debezium, and read them with 'connector' = 'kafka', 'format' = 'debezium-json'")
            } else {
                error.suggest(name, CONNECTORS.iter().map(|connector| connector.name))
            });
        };
        connector.check_keys(table)?;
        match table.columns.iter().find(|column| matches!(column.kind, ColumnKind::Metadata { .. })) {
            Some(column) if connector.metadata.is_empty() => {
                Err(SqlError::new(column.span, format!("the connector `{name}` has no metadata columns")))
            }
            _ => Ok(connector),
        }
    }

    fn check_keys(&self, table: &Table) -> Result<(), SqlError> {
        let mut keys = (self.table_keys)(table)?;
        keys.push("connector".to_owned());
        let is_known = |key: &String| keys.contains(key) || self.options().any(|option| option.matches(key));
        let Some(unknown) = table.options.iter().find(|option| !is_known(&option.key)) else { return Ok(()) };
        let key = &unknown.key;
        if let Some((_, hint)) = self.unsupported.iter().find(|(start, _)| key.starts_with(start)) {
            return Err(SqlError::unsupported(unknown.key_span, format!("the option `{key}`")).hint(*hint));
        }
        keys.extend(
            self.options().filter(|option| !option.key.contains(['*', '#'])).map(|option| option.key.to_owned()),
        );
        let message = format!("there is no option `{key}` for the {} table `{}`", self.name, table.name);
        Err(SqlError::new(unknown.key_span, message).suggest(key, keys))
    }

    fn cannot(&self, table: &Table, action: &str) -> SqlError {
        let span = table.option("connector").map_or(table.span, |option| option.value_span);
        SqlError::new(span, format!("the {} table `{}` cannot be {action}", self.name, table.name))
    }
}

/// The key of an option without the prefix of its format, and the option's declaration.
pub(crate) fn option_spec<'a>(table: &Table, key: &'a str) -> (&'a str, Option<&'static OptionSpec>) {
    if let Some((own, spec)) = format_option(key) {
        return (own, Some(spec));
    }
    let connector = CONNECTORS.iter().find(|connector| Some(connector.name) == table.value("connector"));
    (key, connector.and_then(|connector| connector.options().find(|option| option.matches(key))))
}

fn format_option(key: &str) -> Option<(&str, &'static OptionSpec)> {
    let unprefixed = ["key.", "value."].iter().find_map(|prefix| key.strip_prefix(prefix)).unwrap_or(key);
    let (name, own) = unprefixed.split_once('.')?;
    let format = FORMATS.iter().find(|format| format.name == name)?;
    Some((own, format.options.iter().find(|option| option.matches(own))?))
}

pub(super) fn source(scan: &Scan<'_>) -> Result<TableSource, SqlError> {
    let table = scan.table;
    let connector = ConnectorSpec::of(table)?;
    let source = connector.source.ok_or_else(|| connector.cannot(table, "read"))?(scan)?;
    WatermarkOptions::of(table)?;
    // The planner would take any other value for false.
    Options::new(table, "").flag(REPEATS_CHANGES.key)?;
    if parallelism(table, SCAN_PARALLELISM)?.is_some() && source.changes != Changes::InsertOnly {
        let error = Options::new(table, "").error(SCAN_PARALLELISM.key, "is not supported for a changelog");
        return Err(error.hint("remove the option, and SET 'parallelism.default' instead"));
    }
    Ok(source)
}

pub(super) fn sink(target: &Target<'_>) -> Result<TableSink, SqlError> {
    let table = target.table;
    let connector = ConnectorSpec::of(table)?;
    parallelism(table, SINK_PARALLELISM)?;
    connector.sink.ok_or_else(|| connector.cannot(table, "written"))?(target)
}

/// Whether the readers of a sink see each change, as opposed to the latest row of each key.
pub(crate) fn shows_every_change(table: &Table) -> bool {
    match table.option("connector").map(|option| option.value.as_str()) {
        Some("print") => true,
        Some("blackhole") => false,
        _ if elasticsearch::is_index(table) => false,
        _ => Registry.sink(table).is_ok_and(|changes| changes == Changes::Retract),
    }
}

pub(super) fn lookup(table: &Table, zone: &Zone) -> Result<jdbc::Database, SqlError> {
    let connector = ConnectorSpec::of(table)?;
    if connector.name != jdbc::JDBC.name {
        return Err(connector.cannot(table, "joined as of processing time").hint(
            "a lookup join needs a jdbc table; otherwise use a regular join, or join as of event time with a PRIMARY KEY and a WATERMARK",
        ));
    }
    jdbc::Database::for_reading(table, zone)
}

/// `sink.delivery-guarantee`, if it is set. No sink is faster for giving less than at least once.
pub(super) fn delivery_guarantee(options: &Options<'_>) -> Result<Option<DeliveryGuarantee>, SqlError> {
    use DeliveryGuarantee::{AtLeastOnce, ExactlyOnce};
    let choices = [("at-least-once", AtLeastOnce), ("exactly-once", ExactlyOnce), ("none", AtLeastOnce)];
    let former = options.choice("sink.semantic", &choices)?;
    Ok(options.choice("sink.delivery-guarantee", &choices)?.or(former))
}

/// Transactions, unless a replay overwrites or deletes every row that it finds.
pub(super) fn default_guarantee(changes: Changes, needs_transactions: bool) -> DeliveryGuarantee {
    let is_exact_after_replay = changes == Changes::Upsert && !needs_transactions;
    if is_exact_after_replay { DeliveryGuarantee::AtLeastOnce } else { DeliveryGuarantee::ExactlyOnce }
}

/// Answers the planner's questions from [`CONNECTORS`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Registry;

impl Connectors for Registry {
    fn source(&self, table: &Table) -> Result<Changes, SqlError> {
        Ok(source(&Scan::new(table, &Zone::default()))?.changes)
    }

    fn bounded(&self, table: &Table) -> Result<Table, SqlError> {
        super::bounded::table(table)
    }

    fn sink(&self, table: &Table) -> Result<Changes, SqlError> {
        Ok(sink(&Target {
            table,
            zone: &Zone::default(),
            is_updating: true,
            needs_transactions: false,
            materialized_table: None,
            is_backfill: false,
            explainer: super::Explainer::default(),
        })?
        .changes)
    }

    fn lookup(&self, table: &Table) -> Result<(), SqlError> {
        lookup(table, &Zone::default()).map(drop)
    }

    fn iceberg_schema(&self, table: &Table) -> Result<Option<IcebergSchema>, SqlError> {
        ConnectorSpec::of(table)?;
        iceberg::schema(table)
    }

    fn create_iceberg_table(&self, table: &Table) -> Result<(), SqlError> {
        ConnectorSpec::of(table)?;
        iceberg::create(table)
    }

    fn ignores_iceberg_option(&self, key: &str) -> bool {
        iceberg::options::is_unknown(key)
    }

    fn misspelled_iceberg_option(&self, key: &str) -> Option<Misspelling<&'static str>> {
        iceberg::options::misspelled_in_catalog(key)
    }

    fn misspelled_property(&self, key: &str) -> Option<Misspelling<String>> {
        match iceberg::options::misspelled_property(key) {
            Some(Misspelling::Of(intended)) => Some(Misspelling::Of(intended.to_owned())),
            _ => kafka::misspelled_property(key),
        }
    }

    fn check_keys(&self, table: &Table) -> Result<(), SqlError> {
        ConnectorSpec::of(table).map(drop)
    }

    fn knows_option(&self, key: &str) -> bool {
        let is_of_column = key.starts_with("fields.");
        let mut options = CONNECTORS.iter().flat_map(ConnectorSpec::options);
        key == "connector" || is_of_column || format_option(key).is_some() || options.any(|option| option.matches(key))
    }

    /// A restored backup repeats a version, but not the time.
    fn generation(&self, version: u64) -> u64 {
        version.saturating_add(perennial_base::unix_ms() / 1000)
    }

    fn has_rows(&self, table: &Table) -> Result<bool, SqlError> {
        probe::has_rows(table)
    }
}

/// The same without I/O: for viewers, and for the script of a job, which must give the same job at every start.
pub struct Offline;

impl Connectors for Offline {
    fn source(&self, table: &Table) -> Result<Changes, SqlError> {
        Registry.source(table)
    }

    fn bounded(&self, table: &Table) -> Result<Table, SqlError> {
        Registry.bounded(table)
    }

    fn sink(&self, table: &Table) -> Result<Changes, SqlError> {
        Registry.sink(table)
    }

    fn lookup(&self, table: &Table) -> Result<(), SqlError> {
        Registry.lookup(table)
    }

    fn ignores_iceberg_option(&self, key: &str) -> bool {
        Registry.ignores_iceberg_option(key)
    }

    fn misspelled_iceberg_option(&self, key: &str) -> Option<Misspelling<&'static str>> {
        Registry.misspelled_iceberg_option(key)
    }

    fn misspelled_property(&self, key: &str) -> Option<Misspelling<String>> {
        Registry.misspelled_property(key)
    }

    fn iceberg_schema(&self, table: &Table) -> Result<Option<IcebergSchema>, SqlError> {
        Err(SqlError::new(
            table.span,
            format!(
                "a job's script, or a user with the viewer role, cannot query the Iceberg catalog and must declare the \
                 columns of the Iceberg table `{}`",
                table.name
            ),
        )
        .hint("add a CREATE TABLE with the columns; it does not replace the existing Iceberg table"))
    }
}
