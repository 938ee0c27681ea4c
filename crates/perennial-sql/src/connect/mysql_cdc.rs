//! The connector `mysql-cdc`.

use std::collections::BTreeMap;
use std::sync::Arc;

use perennial_connectors::CapturedRow;
use perennial_connectors::mysql::{Address, CdcSource, Table, TableName};
use perennial_sql_expr::{DataType, Value, Zone};
use perennial_sql_planner::SqlError;

use super::cdc::{self, CapturedTable, Database, Decoder, Dialect, Metadata};
use super::jdbc::{mysql, values};
use super::{ConnectorSpec, Scan, TableSource, watermark};
use crate::options::{OptionSpec, Options};

pub(super) const MYSQL_CDC: ConnectorSpec = ConnectorSpec {
    name: "mysql-cdc",
    description: "The rows of a MySQL table and then their changes, exactly once: see [MySQL](mysql.md#change-capture).",
    metadata: "`op_ts` (the commit time; 1970 for rows of the snapshot), `database_name`, `table_name`",
    options: &[cdc::OPTIONS, OPTIONS, watermark::OPTIONS],
    unsupported: &[
        ("debezium.snapshot.mode", "use 'scan.startup.mode'"),
        ("debezium.database.serverTimezone", "use 'server-time-zone'"),
        ("debezium.database.connectionTimeZone", "use 'server-time-zone'"),
        ("debezium.database.ssl", "use 'jdbc.properties.sslMode'"),
        ("debezium.", "remove the option; this connector does not use Debezium"),
        ("scan.startup.specific-offset", "remove the option, and start from a savepoint or with a table snapshot"),
        ("scan.startup.timestamp", "remove the option, and start from a savepoint or with a table snapshot"),
    ],
    table_keys: |table| Ok(cdc::debezium::harmless_keys(table)),
    source: Some(source),
    sink: None,
};

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("port", "3306", "The server's port"),
    OptionSpec::new(
        "server-time-zone",
        "",
        "The time zone used to convert this table's timestamps, instead of `table.local-time-zone`",
    ),
    OptionSpec::new(
        "jdbc.properties.*",
        "",
        "A [parameter of the connection](mysql.md#connections), such as `sslMode`",
    ),
    OptionSpec::new(
        "scan.cascading-foreign-keys",
        "fail",
        "`ignore` accepts foreign keys that delete captured rows or change captured columns. MySQL does not log those changes, so the job \
         misses them. Not in Flink",
    ),
    OptionSpec::new(
        "debezium.snapshot.locking.mode",
        "none",
        "With `minimal`, a snapshot [starts under a table lock](mysql.md#the-snapshot), which can delay the application",
    ),
    OptionSpec::new(
        "server-id",
        "",
        "Tables with different values use separate connections. The server never sees it, so it cannot conflict with a replica",
    ),
    OptionSpec::new(
        "heartbeat.interval",
        "",
        "No effect: the binary log position advances even while the table is idle",
    ),
    OptionSpec::new("connect.*", "", "No effect: the connector has its own timeouts and retries"),
    OptionSpec::new("connection.pool.size", "", "No effect"),
];

const DIALECT: Dialect = Dialect { is_supported: mysql::is_supported, parse };

fn parse(bytes: &[u8], ty: &DataType, zone: &Zone) -> Option<Value> {
    let text = str::from_utf8(bytes).ok()?;
    // MySQL's BOOLEAN is a TINYINT, and any number but 0 is true.
    let truth = || text.parse::<i8>().ok().filter(|_| *ty == DataType::Boolean).map(|number| Value::Bool(number != 0));
    values::read_text(text, ty, zone).or_else(truth)
}

fn source(scan: &Scan<'_>) -> Result<TableSource, SqlError> {
    let options = Options::new(scan.table, "");
    if matches!(options.text("scan.startup.mode"), Some("earliest-offset" | "specific-offset" | "timestamp")) {
        let error = options.error("scan.startup.mode", "does not support this value");
        return Err(error.hint("use 'initial', which reads all rows and then their changes, or start from a savepoint"));
    }
    let table = CapturedTable::of(scan)?;
    let (mut address, mut properties) = (Address::new(table.hostname, table.port), BTreeMap::new());
    for option in &scan.table.options {
        if let Some(name) = option.key.strip_prefix("jdbc.properties.") {
            properties.insert(name, &option.value);
            address
                .set(name, &option.value)
                .map_err(|_| options.error(&option.key, "is not supported, or has an unsupported value"))?;
        }
    }
    if address.time_zone.is_some() && options.text("server-time-zone").is_none() {
        return Err(options
            .missing("server-time-zone")
            .hint("a time zone in 'jdbc.properties.*' has no effect, so move it to 'server-time-zone'"));
    }
    address.user = Some(table.username.to_owned());
    address.password = table.password.map(str::to_owned).or(address.password);
    let zone = options.parse("server-time-zone", "a time zone such as UTC or Asia/Shanghai", Zone::parse)?;
    let scan = Scan {
        usage: scan.usage,
        marks_bad_rows: scan.marks_bad_rows,
        hint: scan.hint,
        ..Scan::new(scan.table, zone.as_ref().unwrap_or(scan.zone))
    };
    let decoder =
        Decoder::new(&scan, &table, DIALECT, &[("database_name", Metadata::Schema), ("table_name", Metadata::Table)])?;
    let connection = (address.to_string(), table.username, table.password, properties, options.text("server-id"));
    let copy = decoder.copy.clone();
    let name = TableName { database: Some(table.database.to_owned()), table: table.name.to_owned() };
    let source = CdcSource {
        table: Table { address, name, columns: decoder.columns() },
        expected_key: table.key.iter().map(|&name| name.to_owned()).collect(),
        mode: table.mode,
        skips_truncates: table.skips_truncates,
        locks_table: options
            .choice("debezium.snapshot.locking.mode", &[("none", false), ("minimal", true)])?
            .unwrap_or(false),
        ignores_cascades: options
            .choice("scan.cascading-foreign-keys", &[("fail", false), ("ignore", true)])?
            .unwrap_or(false),
        options: decoder.options.clone(),
    };
    let width = source.table.columns.len();
    let decode = move |row: CapturedRow<'_>| {
        let values = (0..width).filter_map(|column| row.bytes(column));
        let remedy = "'jdbc.properties.zeroDateTimeBehavior' = 'CONVERT_TO_NULL'";
        decoder.decode(row).or_else(|error| decoder.recover(row, &mysql::explain_zero_dates(error, values, remedy)))
    };
    Ok(table.source(format!("{connection:?}"), Database::MySql(source, Arc::new(decode)), copy))
}
