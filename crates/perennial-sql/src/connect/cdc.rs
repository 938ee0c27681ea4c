//! What the connectors for change capture share: options, metadata, and the conversion of captured rows.

mod exact;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use perennial::UserError;
use perennial_connectors::{CapturedRow, ChangeKind, StartupMode};
use perennial_sql_expr::{DataType, Evaluator, Expr, Row, RowKind, Timestamp, Value, Zone};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::Operator;
use perennial_sql_planner::table::Changes;

use super::columns::{cast, metadata, physical, set};
use super::watermark::Emit;
use super::{AddSource, Scan, TableSource};
use crate::operators::Context;
use crate::options::{OptionSpec, Options};

const ONE_QUERY: &str = "No effect: the snapshot is read with a single resumable query";

pub(super) const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("hostname", "", "Required: the host name of the database server"),
    OptionSpec::new("username", "", "Required: the database user"),
    OptionSpec::new("password", "", "The user's password"),
    OptionSpec::new("database-name", "", "Required: the name of the database"),
    OptionSpec::new(
        "table-name",
        "",
        "Required: the name of one table, case-sensitive and without quotes. Patterns are not supported",
    ),
    OptionSpec::new(
        "scan.startup.mode",
        "initial",
        "`initial` reads the rows and then their changes, `latest-offset` only changes, `snapshot` only the rows",
    ),
    OptionSpec::new(
        "debezium.skipped.operations",
        "none",
        "Set it to `t` to ignore `TRUNCATE` statements, which otherwise fail the job",
    ),
    OptionSpec::new("scan.incremental.*", "", ONE_QUERY),
    OptionSpec::new("scan.snapshot.fetch.size", "", ONE_QUERY),
    OptionSpec::new("chunk-*", "", ONE_QUERY),
];

/// How a database's values become those of SQL.
pub(super) struct Dialect {
    pub(super) is_supported: fn(&DataType) -> bool,
    /// `None` if the value does not fit the type.
    pub(super) parse: fn(&[u8], &DataType, &Zone) -> Option<Value>,
}

/// The shared options of a captured table.
pub(super) struct CapturedTable<'a> {
    pub(super) hostname: &'a str,
    pub(super) port: Option<u16>,
    pub(super) username: &'a str,
    pub(super) password: Option<&'a str>,
    pub(super) database: &'a str,
    pub(super) name: &'a str,
    pub(super) mode: StartupMode,
    pub(super) skips_truncates: bool,
    /// The declared primary key, which may be empty. The plan relies on it, so it has to be the database's.
    pub(super) key: Vec<&'a str>,
}

impl<'a> CapturedTable<'a> {
    pub(super) fn of(&Scan { table, .. }: &Scan<'a>) -> Result<Self, SqlError> {
        use StartupMode::{Initial, LatestOffset, Snapshot};
        let options = Options::new(table, "");
        let modes = [("initial", Initial), ("latest-offset", LatestOffset), ("snapshot", Snapshot)];
        let skipped = options.choice("debezium.skipped.operations", &[("none", false), ("t", true)])?;
        Ok(Self {
            hostname: options.require("hostname")?,
            port: options.parse("port", "a port number", |text| text.parse().ok())?,
            username: options.require("username")?,
            password: options.text("password"),
            database: options.require("database-name")?,
            name: options.require("table-name")?,
            mode: options.choice("scan.startup.mode", &modes)?.unwrap_or_default(),
            skips_truncates: skipped.unwrap_or(false),
            key: table.primary_key.iter().filter_map(|index| Some(table.columns.get(*index)?.name.as_str())).collect(),
        })
    }

    pub(super) fn source(&self, add: AddSource) -> TableSource {
        let is_bounded = self.mode == StartupMode::Snapshot;
        let changes = if is_bounded { Changes::InsertOnly } else { Changes::Retract };
        TableSource { changes, emit: Emit::Periodic, is_serial: true, is_bounded, add }
    }
}

/// Whether the plan is a `SELECT`, which must not disturb a job that reads the same table.
pub(super) fn is_query(context: &Context<'_>) -> bool {
    context.steps.iter().any(|step| matches!(step.operator, Operator::Collect))
}

/// One in so many rows is searched for rounded values outside the key. Searching all would slow the source down.
const SAMPLE_INTERVAL: u32 = 128;

/// A physical column that the query uses.
struct DecodedColumn {
    index: usize,
    name: String,
    ty: DataType,
    /// Whether the plan may rely on its values to tell rows apart.
    is_key: bool,
    has_warned: AtomicBool,
}

/// Converts captured rows to rows of the table.
pub(super) struct Decoder {
    width: usize,
    columns: Vec<DecodedColumn>,
    /// Index, constant value (`None` for `op_ts`), and the cast to the declared type.
    metadata: Vec<(usize, Option<Value>, Evaluator)>,
    dialect: Dialect,
    zone: Zone,
    row_count: AtomicU32,
}

impl Decoder {
    /// `names` are the keys and values of the metadata other than `op_ts`.
    pub(super) fn new(scan: &Scan<'_>, dialect: Dialect, names: &[(&str, &str)]) -> Result<Self, SqlError> {
        let mut columns = Vec::new();
        let key = &scan.table.primary_key;
        let uses_key = key.iter().all(|index| scan.uses(*index));
        for (index, column) in physical(scan.table).filter(|(index, _)| scan.uses(*index)) {
            if !(dialect.is_supported)(&column.ty) {
                let error = SqlError::unsupported(column.span, format!("the type {} in a CDC table", column.ty));
                return Err(error.hint("declare the column as STRING"));
            }
            let (name, ty, is_key) = (column.name.clone(), column.ty.clone(), uses_key && key.contains(&index));
            columns.push(DecodedColumn { index, name, ty, is_key, has_warned: AtomicBool::new(false) });
        }
        let mut filled = Vec::new();
        for (index, column, key) in metadata(scan.table).filter(|(index, ..)| scan.uses(*index)) {
            let (value, ty) = match names.iter().find(|(name, _)| *name == key) {
                Some(&(_, value)) => (Some(Value::String(value.into())), DataType::String),
                None if key == "op_ts" => (None, DataType::TimestampLtz(3)),
                None => {
                    let error = SqlError::new(column.span, format!("this table has no metadata `{key}`"));
                    return Err(error.suggest(key, names.iter().map(|(name, _)| *name).chain(["op_ts"])));
                }
            };
            filled.push((index, value, cast(Expr::column(0, ty), &column.ty, column, scan.zone)?));
        }
        let (width, zone) = (scan.table.columns.len(), scan.zone.clone());
        Ok(Self { width, columns, metadata: filled, dialect, zone, row_count: AtomicU32::new(0) })
    }

    /// The columns that the source has to read.
    pub(super) fn columns(&self) -> Vec<String> {
        self.columns.iter().map(|column| column.name.clone()).collect()
    }

    pub(super) fn decode(&self, row: CapturedRow<'_>) -> Result<Row, UserError> {
        let mut values = Vec::from_iter((0..self.width).map(|_| Value::Null));
        let is_sample = self.row_count.fetch_add(1, Ordering::Relaxed).is_multiple_of(SAMPLE_INTERVAL);
        for (position, column @ DecodedColumn { index, name, ty, .. }) in self.columns.iter().enumerate() {
            let Some(bytes) = row.bytes(position) else { continue };
            let value = (self.dialect.parse)(bytes, ty, &self.zone).ok_or_else(|| {
                let text = String::from_utf8_lossy(bytes);
                format!(
                    "the column `{name}` has the value `{text:.60}`, which is not a valid {ty}; declare a \
                     wider type, or STRING"
                )
            })?;
            if (column.is_key || is_sample) && !matches!(ty, DataType::String | DataType::Bytes) {
                self.check_exact(column, str::from_utf8(bytes)?, &value)?;
            }
            set(&mut values, *index, value);
        }
        for (index, constant, cast) in &self.metadata {
            let commit = Value::Timestamp(Timestamp { millis: row.commit_ms().unwrap_or(0), nanos: 0 });
            set(&mut values, *index, cast.eval(&[constant.clone().unwrap_or(commit)])?);
        }
        let kind = match row.kind() {
            ChangeKind::UpdateBefore => RowKind::UpdateBefore,
            ChangeKind::UpdateAfter => RowKind::UpdateAfter,
            ChangeKind::Delete => RowKind::Delete,
            _ => RowKind::Insert,
        };
        Ok(Row::new(kind, values))
    }

    /// A rounded key would merge rows, so it is an error. Any other column gives one warning.
    fn check_exact(&self, column: &DecodedColumn, text: &str, value: &Value) -> Result<(), UserError> {
        let DecodedColumn { name, ty, is_key, has_warned, .. } = column;
        if exact::is_exact(text, value, ty, &self.zone) {
            return Ok(());
        }
        if *is_key {
            return Err(format!(
                "the key column `{name}` has the value `{text:.60}`, which {ty} cannot represent exactly, so different \
                 rows could get the same key; declare the column with the database's type and precision, and define a \
                 watermark on a computed column"
            )
            .into());
        }
        if !has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the captured column `{name}` has values that {ty} cannot represent exactly; to keep them unchanged, \
                 declare the column with the database's type and precision"
            );
        }
        Ok(())
    }
}
