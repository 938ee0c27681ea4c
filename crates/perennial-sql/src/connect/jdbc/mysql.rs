//! The dialect of MySQL and MariaDB.

use perennial::{DataStream, JobError, SuppressRestarts, UserError};
use perennial_connectors::DeliveryGuarantee;
use perennial_connectors::mysql::{self, Address, Change, Lookup, LookupKey, MySqlError, TableName};
use perennial_sql_expr::{DataType, Row, Timestamp, Value, Zone, text};
use perennial_sql_planner::SqlError;

use super::query::{Key, Matcher, ROWS_MAX, look_up};
use super::{Batching, Database, values};
use crate::connect::AddSink;
use crate::connect::sink_check::{Checks, opened_by};
use crate::options::Options;

/// The URL without its scheme, if it names MySQL or MariaDB.
pub(in crate::connect) fn location<'a>(options: &Options<'a>) -> Option<&'a str> {
    ["jdbc:mysql://", "jdbc:mariadb://"].iter().find_map(|scheme| options.text("url")?.strip_prefix(scheme))
}

pub(in crate::connect) fn is_supported(ty: &DataType) -> bool {
    values::is_supported(ty) && !matches!(ty, DataType::Array(_))
}

pub(super) fn table(options: &Options<'_>, location: &str, columns: Vec<String>) -> Result<mysql::Table, SqlError> {
    let mut address = Address::parse(location).map_err(|error| options.error("url", error))?;
    if address.time_zone.as_deref().is_some_and(|name| Zone::parse(name).is_none()) {
        return Err(options
            .error("url", "has an unknown time zone")
            .hint("specify a time zone such as UTC or Asia/Shanghai"));
    }
    address.user = options.text("username").map(str::to_owned).or(address.user);
    address.password = options.text("password").map(str::to_owned).or(address.password);
    let name = TableName::parse(options.require("table-name")?).ok_or_else(|| {
        let error = options.error("table-name", "must be a name such as visits or shop.visits");
        error.hint("to read a query, create a view of it in the database")
    })?;
    Ok(mysql::Table { address, name, columns })
}

fn zone_of(table: &mysql::Table, session: &Zone) -> Zone {
    table.address.time_zone.as_deref().and_then(Zone::parse).unwrap_or_else(|| session.clone())
}

fn write(value: &Value, ty: &DataType, zone: &Zone) -> mysql::Value {
    match value {
        Value::Null => mysql::Value::Null,
        Value::Bool(flag) => mysql::Value::Text(u8::from(*flag).to_string()),
        Value::Bytes(bytes) => mysql::Value::Bytes(bytes.clone()),
        Value::Timestamp(time) => {
            let millis =
                if matches!(ty, DataType::TimestampLtz(_)) { time.millis } else { zone.to_instant(time.millis) };
            let mut utc = String::new();
            text::write_timestamp(&mut utc, Timestamp { millis, ..*time }, 0);
            mysql::Value::Timestamp { local: text::format(value, ty, zone), utc }
        }
        _ => mysql::Value::Text(text::format(value, ty, zone)),
    }
}

/// Adds `remedy` to the error of a row that cannot be read, if one of its values is a zero date.
pub(in crate::connect) fn explain_zero_dates<'a>(
    error: UserError,
    mut values: impl Iterator<Item = &'a [u8]>,
    remedy: &str,
) -> UserError {
    if values.any(|value| value.starts_with(b"0000-00-00")) {
        SuppressRestarts::new(format!("{error}; to read zero dates as null, set {remedy}")).into()
    } else {
        error
    }
}

fn refusal(error: MySqlError) -> JobError {
    JobError::Builder(error.into())
}

impl Database {
    /// `key` has indexes of declared columns.
    pub(super) fn mysql_sink(
        self,
        table: mysql::Table,
        key: &[usize],
        batching: Batching,
        guarantee: DeliveryGuarantee,
    ) -> (AddSink, Checks) {
        let key = self.positions(key);
        let (columns, zone) = (self.columns, zone_of(&table, &self.zone));
        let sink =
            mysql::TableSink { table, key, batch_size: batching.rows, batch_interval: batching.interval, guarantee };
        let encode = move |row: &Row| Change {
            is_delete: row.kind.is_retraction(),
            values: columns.iter().map(|column| write(row.get(column.index), &column.ty, &zone)).collect(),
        };
        let (checked, encode_checked) = (sink.clone(), encode.clone());
        let always = opened_by(move |task| {
            let (mut check, encode) = (mysql::RowCheck::open(checked.clone(), task)?, encode_checked.clone());
            Ok(move |row: &Row| check.check(&encode(row)))
        });
        let add: AddSink = Box::new(move |rows| {
            let checked = sink.clone();
            rows.environment().check_at_submission(move || checked.check().map_err(refusal));
            sink.add_to(rows, move |row: Row| encode(&row))
        });
        (add, Checks { always, with_rejects: None })
    }

    pub(super) fn query_mysql(
        self,
        table: mysql::Table,
        rows: &DataStream<Row>,
        keys: Vec<Key>,
        mut matcher: Matcher,
    ) -> DataStream<Row> {
        let checked = table.clone();
        rows.environment().check_at_submission(move || checked.check_readable().map_err(refusal));
        let zone = zone_of(&table, &self.zone);
        let lookup = Lookup {
            table,
            keys: keys.iter().map(|key| LookupKey { column: key.position, nulls_match: key.nulls_match }).collect(),
            rows_max: ROWS_MAX + 1,
            cached_keys: self.cache.keys as usize,
            cache_time: self.cache.ttl,
        };
        matcher.rechecked = keys.iter().map(|key| (key.left, key.column.index)).collect();
        let (key_zone, input_order) = (zone.clone(), matcher.input_order.clone());
        let function = lookup.join(
            move |row: &Row| keys.iter().map(|key| write(row.get(key.left), &key.column.ty, &key_zone)).collect(),
            move |texts| {
                let mut remaining = texts.iter();
                let row = self.row(&mut |column| {
                    remaining
                        .next()?
                        .as_ref()
                        .map_or(Some(Value::Null), |text| values::read_text(text, &column.ty, &zone))
                });
                let values = texts.iter().flatten().map(String::as_bytes);
                Ok(row.unwrap_or_else(|error| {
                    let error = explain_zero_dates(error, values, "zeroDateTimeBehavior=CONVERT_TO_NULL in the URL");
                    self.bad_row(texts.iter().map(|text| text.clone().into()), &error)
                }))
            },
            move |row, found| Ok(matcher.join(row, found)?),
        );
        look_up(rows, &input_order, function)
    }
}
