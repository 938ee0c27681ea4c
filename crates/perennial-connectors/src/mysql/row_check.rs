//! Finds the rows that the types of a table's columns would refuse or change, without writing them.

use std::ops::Range;

use perennial::{RuntimeContext, UserError};
use perennial_formats::FormatError;

use super::column::{Column, Kind, Value, literal};
use super::connection::{Access, Connection};
use super::error::{Failure, MySqlError};
use super::session::Session;
use super::sink::{Change, TableSink};
use super::table::{Table, is_same_name};
use crate::limits::{ColumnLimits, Limit, Misfit};
use crate::recheck::Rechecked;

/// The instants of a `TIMESTAMP`, in UTC.
const TIMESTAMPS: Range<&str> = "1970-01-01 00:00:01".."2038-01-19 03:14:08";

/// The same in MariaDB since 11.5.
const MARIADB_TIMESTAMPS: Range<&str> = TIMESTAMPS.start.."2106-02-07 06:28:16";

/// Checks the rows for one table.
pub struct RowCheck {
    sink: TableSink,
    task: RuntimeContext,
    limits: Rechecked<Vec<StoredColumn>>,
    /// They stay as the sink has read them when it opened.
    columns: Vec<Column>,
}

struct StoredColumn {
    column: Column,
    limits: ColumnLimits,
    timestamps: Range<&'static str>,
}

impl RowCheck {
    /// Asks the server for the columns.
    pub fn open(sink: TableSink, task: &RuntimeContext) -> Result<Self, UserError> {
        let stored = load(&sink.table, task)?;
        let columns = stored.iter().map(|stored| stored.column.clone()).collect();
        Ok(Self { sink, task: task.clone(), limits: Rechecked::new(stored), columns })
    }

    /// A deletion needs no more than its key.
    pub fn check(&mut self, change: &Change) -> Result<(), FormatError> {
        let is_key = |index: &usize| self.sink.key.contains(index);
        let values = || change.values.iter().enumerate().filter(|(index, _)| !change.is_delete || is_key(index));
        let test = |stored: &mut Vec<StoredColumn>| {
            Ok(values().try_for_each(|(index, value)| stored.get(index).map_or(Ok(()), |it| it.check(value)))?)
        };
        self.limits.check(test, |stored| load(&self.sink.table, &self.task).map(|reloaded| *stored = reloaded))?;
        Ok(values().try_for_each(|(index, value)| {
            self.columns.get(index).map_or(Ok(()), |column| column.check(value, is_key(&index)))
        })?)
    }
}

impl StoredColumn {
    fn check(&self, value: &Value) -> Result<(), Misfit> {
        match value {
            Value::Null => self.limits.check(None),
            Value::Timestamp { utc, .. } if self.column.kind == Kind::Timestamp => {
                if utc.as_str() < self.timestamps.start {
                    let problem =
                        "is too early (so is the `op_ts` of snapshot rows: make the column a DATETIME, or write NULL)";
                    return Err(self.limits.misfit(utc, problem));
                }
                let fits = utc.as_str() < self.timestamps.end;
                if fits { Ok(()) } else { Err(self.limits.misfit(utc, "is out of range")) }
            }
            // The server converts a timestamp to a number too.
            Value::Timestamp { .. } if self.column.kind != Kind::Text => Ok(()),
            Value::Text(text) | Value::Timestamp { local: text, .. } => self.limits.check(Some(text)),
            Value::Bytes(bytes) => match self.limits.limits.first() {
                Some(Limit::Bytes(length)) if bytes.len() > *length => {
                    Err(self.limits.misfit(&format!("{} bytes", bytes.len()), "is too long"))
                }
                _ => Ok(()),
            },
        }
    }
}

fn load(table: &Table, task: &RuntimeContext) -> Result<Vec<StoredColumn>, UserError> {
    let mut session = Session::new(&table.address, Access::Read);
    session.retries.end_with(task);
    session.run(async |connection| describe(table, connection).await).map_err(MySqlError::for_task)
}

async fn describe(table: &Table, connection: &mut Connection) -> Result<Vec<StoredColumn>, Failure> {
    let columns = table.describe(connection, &table.columns).await?;
    let details = connection.texts::<7>(&format!("SHOW FULL COLUMNS FROM {}", table.name)).await?;
    let (database, name) = (literal(table.database()), literal(&table.name.table));
    let [version, triggers] = connection
        .first(&format!(
            "SELECT VERSION(), COUNT(*) FROM information_schema.TRIGGERS \
             WHERE EVENT_OBJECT_SCHEMA = {database} AND EVENT_OBJECT_TABLE = {name} AND ACTION_TIMING = 'BEFORE'"
        ))
        .await?;
    let timestamps = if version.contains("MariaDB") { MARIADB_TIMESTAMPS } else { TIMESTAMPS };
    let stored = |column: Column| {
        let found = details.iter().find(|[name, ..]| is_same_name(name, &column.name));
        let [_, ty, _, is_nullable, _, _, extra] = found.cloned().unwrap_or_default();
        let may_replace_null = triggers != "0" || extra.contains("auto_increment") || column.kind == Kind::Timestamp;
        let (limits, is_required) = (limits(&ty, &column), is_nullable == "NO" && !may_replace_null);
        let limits = ColumnLimits { name: column.name.clone(), ty, is_required, limits };
        StoredColumn { column, limits, timestamps: timestamps.clone() }
    };
    Ok(columns.into_iter().map(stored).collect())
}

/// For a type as `SHOW FULL COLUMNS` spells it. A limit of bytes comes first.
fn limits(ty: &str, column: &Column) -> Vec<Limit> {
    let length = ty.split(['(', ',', ')']).nth(1).and_then(|number| number.parse::<usize>().ok());
    let integer = |bits| Some(Limit::integer(bits, !ty.contains("unsigned")));
    let is_utf8 = column.collation.starts_with("utf8");
    let sized = |bits: u32| {
        let length = (1 << bits) - 1;
        Some(if is_utf8 || column.kind == Kind::Binary { Limit::Bytes(length) } else { Limit::Chars(length) })
    };
    let size = match ty.split(['(', ' ']).next().unwrap_or_default() {
        "tinyint" => integer(8),
        "smallint" => integer(16),
        "mediumint" => integer(24),
        "int" => integer(32),
        "bigint" => integer(64),
        "decimal" => length.map(|digits| Limit::WholeDigits(digits.saturating_sub(column.scale.into()))),
        "char" | "varchar" => length.map(Limit::Chars),
        "binary" | "varbinary" => length.map(Limit::Bytes),
        "tinytext" | "tinyblob" => sized(8),
        "text" | "blob" => sized(16),
        "mediumtext" | "mediumblob" => sized(24),
        "uuid" => Some(Limit::Uuid),
        _ => None,
    };
    let content = match (column.kind, column.collation.split('_').next().unwrap_or_default()) {
        (Kind::Decimal | Kind::Float | Kind::Double, _) => Some(Limit::Finite),
        (Kind::Text, "ascii") => Some(Limit::Characters('\0'..='\u{7f}')),
        // The greatest character of windows-1252.
        (Kind::Text, "latin1") => Some(Limit::Characters('\0'..='\u{2122}')),
        (Kind::Text, "utf8" | "utf8mb3" | "ucs2") => Some(Limit::Characters('\0'..='\u{ffff}')),
        _ => None,
    };
    // The server would store another spelling of a label as the label, and a number as the label at that position.
    let labels =
        ty.strip_prefix("enum('").and_then(|rest| rest.strip_suffix("')")).filter(|it| !it.contains(['\\', '?']));
    let labels = labels.map(|list| Limit::Labels(list.split("','").map(|label| label.replace("''", "'")).collect()));
    [size, content, labels].into_iter().flatten().collect()
}
