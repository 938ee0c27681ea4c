//! The connector `postgres-cdc`.

mod values;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use perennial_connectors::{PostgresCdcSource, StartupMode};
use perennial_sql_expr::Value;
use perennial_sql_planner::SqlError;

use super::cdc::{self, CapturedTable, Database, Decoder, Metadata};
use super::{ConnectorSpec, Scan, TableSource, watermark};
use crate::options::{OptionSpec, Options};

pub(super) const POSTGRES_CDC: ConnectorSpec = ConnectorSpec {
    name: "postgres-cdc",
    description: "The rows of a PostgreSQL table and then their changes, exactly once: see [Change capture](change-capture.md).",
    metadata: "`op_ts` (the commit time; 1970 for rows of the snapshot), `database_name`, `schema_name`, `table_name`",
    options: &[cdc::OPTIONS, OPTIONS, watermark::OPTIONS],
    unsupported: &[
        ("debezium.snapshot.mode", "use 'scan.startup.mode'"),
        ("debezium.slot.name", "use 'slot.name'"),
        (
            "debezium.database.sslrootcert",
            "add the CA certificate to the system trust store of each TaskManager, or set SSL_CERT_FILE there to its \
             path",
        ),
        ("debezium.", "remove the option; this connector does not use Debezium"),
    ],
    table_keys: |table| Ok(cdc::debezium::harmless_keys(table)),
    source: Some(source),
    sink: None,
};

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("port", "5432", "The server's port"),
    OptionSpec::new("schema-name", "public", "The table's schema, or a pattern"),
    OptionSpec::new(
        "slot.name",
        "",
        "Required unless `scan.startup.mode` is `snapshot`: the replication slot. The tables of one job can share it, but no other job may use it",
    ),
    OptionSpec::new(
        "scan.lsn-commit.checkpoints-num-delay",
        "3",
        "The replication slot retains the write-ahead log for this many checkpoints before the latest",
    ),
    OptionSpec::new(
        "debezium.publication.name",
        "perennial_SCHEMA_TABLE",
        "The name of the PostgreSQL publication, which is created if it does not exist",
    ),
    OptionSpec::new(
        "debezium.slot.failover",
        "false",
        "Creates a failover replication slot, which is synchronized to standby servers. Needs PostgreSQL 17",
    ),
    OptionSpec::new(
        "debezium.database.sslmode",
        "prefer",
        "The TLS mode: `prefer`, `disable`, `require`, `verify-ca` or `verify-full`. TLS always verifies the server",
    ),
    OptionSpec::new("decoding.plugin.name", "pgoutput", "Only `pgoutput` is supported"),
    OptionSpec::new(
        "heartbeat.interval.ms",
        "",
        "No effect: the replication slot advances even while the table is idle",
    ),
];

fn source(scan: &Scan<'_>) -> Result<TableSource, SqlError> {
    let (table, options) = (CapturedTable::of(scan)?, Options::new(scan.table, ""));
    options.choice("decoding.plugin.name", &[("pgoutput", ())])?;
    let schema = options.text("schema-name").unwrap_or("public");
    let names = [
        ("database_name", Metadata::Constant(Value::String(table.database.into()))),
        ("schema_name", Metadata::Schema),
        ("table_name", Metadata::Table),
    ];
    let decoder = Decoder::new(scan, &table, values::DIALECT, &names)?;
    let (copy, output_options) = (decoder.copy.clone(), decoder.options.clone());
    let address = address(&table, &options)?;
    let mut source = PostgresCdcSource::new(&address, schema, table.name, decoder.columns(), move |row| {
        decoder.decode(row).or_else(|error| decoder.recover(row, &error))
    })
    .with_output_options(output_options)
    .with_startup_mode(table.mode)
    .with_expected_key(table.key.iter().copied());
    if let Some(name) = options.text("debezium.publication.name") {
        source = source.with_publication(name);
    }
    if let Some(checkpoints) = options.get::<u32>("scan.lsn-commit.checkpoints-num-delay")? {
        source = source.with_commit_delay(checkpoints as usize);
    }
    if options.flag("debezium.slot.failover")? {
        source = source.with_slot_failover();
    }
    if table.skips_truncates {
        source = source.skip_truncates();
    }
    let slot = if table.mode == StartupMode::Snapshot { None } else { Some(options.require("slot.name")?.to_owned()) };
    Ok(table.source(format!("{address} {slot:?}"), Database::Postgres { source, slot }, copy))
}

fn address(table: &CapturedTable<'_>, options: &Options<'_>) -> Result<String, SqlError> {
    let modes = ["disable", "prefer", "require", "verify-ca", "verify-full"].map(|mode| (mode, mode));
    let mode = options.choice("debezium.database.sslmode", &modes)?.unwrap_or("prefer");
    let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
    let port = table.port.unwrap_or(5432);
    let hosts =
        Vec::from_iter(table.hostname.split(',').map(|host| format!("{}:{port}", encode(host.trim())))).join(",");
    let password = table.password.map(|password| format!(":{}", encode(password))).unwrap_or_default();
    Ok(format!("postgresql://{}{password}@{hosts}/{}?sslmode={mode}", encode(table.username), encode(table.database)))
}
