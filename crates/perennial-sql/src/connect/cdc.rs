//! What the connectors for change capture share: options, metadata, and the conversion of captured rows.

pub(super) mod debezium;
mod exact;
mod readers;

use perennial::{SuppressRestarts, UserError};
use perennial_connectors::{CapturedRow, ChangeKind, OutputOptions, StartupMode};
use perennial_sql_expr::{DataType, Evaluator, Expr, Row, RowKind, Timestamp, Value, Zone};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::Changes;

pub(crate) use self::readers::Readers;
pub use self::readers::replication_slots;
pub(super) use self::readers::{Capture, Database};
use super::columns::{cast, metadata, physical, set};
use super::watermark::Emit;
use super::{Input, Scan, TableSource};
use crate::declaration::describe_column;
use crate::operators::table_copy::{self, TableCopy};
use crate::options::{OptionSpec, Options};
use crate::rejects::{EXCERPT_BYTES, Hint, cut, mark};

const ONE_QUERY: &str = "No effect: the snapshot is read with a single resumable query";

pub(super) const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("hostname", "", "Required: the host name of the database server"),
    OptionSpec::new("username", "", "Required: the database user"),
    OptionSpec::new("password", "", "The user's password"),
    OptionSpec::new("database-name", "", "Required: the name of the database; in MySQL, also a pattern"),
    OptionSpec::new(
        "table-name",
        "",
        "Required: the name of the table, case-sensitive and without quotes, or a [pattern for shards](change-capture.md#shards)",
    ),
    OptionSpec::new(
        "changelog-mode",
        "all",
        "With `upsert`, the job stores the table's rows and [repairs itself](change-capture.md#upsert-mode) when changes are missing",
    ),
    OptionSpec::new(
        "scan.startup.mode",
        "initial",
        "`initial` reads the rows and then their changes, `latest-offset` only changes, `snapshot` only the rows",
    ),
    OptionSpec::new(
        "debezium.skipped.operations",
        "none",
        "Set it to `t` to ignore `TRUNCATE` statements and removed partitions, which otherwise fail the job",
    ),
    OptionSpec::new(
        "scan.changed-server",
        "fail",
        "In upsert mode, `repair` accepts another server than the one that the job's state is from, such as after `pg_upgrade`. Not in Flink",
    ),
    super::REPEATS_CHANGES,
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
    /// The physical columns of the declared primary key, which may be empty. The plan relies on it, so it has to be the database's.
    pub(super) key: Vec<&'a str>,
    is_upsert: bool,
}

impl<'a> CapturedTable<'a> {
    pub(super) fn of(&Scan { table, .. }: &Scan<'a>) -> Result<Self, SqlError> {
        use StartupMode::{Initial, LatestOffset, Snapshot};
        let options = Options::new(table, "");
        let modes = [("initial", Initial), ("latest-offset", LatestOffset), ("snapshot", Snapshot)];
        let skipped = options.choice("debezium.skipped.operations", &[("none", false), ("t", true)])?;
        let mode = options.choice("scan.startup.mode", &modes)?.unwrap_or_default();
        let key = physical(table).filter(|(index, _)| table.primary_key.contains(index));
        let key = Vec::from_iter(key.map(|(_, column)| column.name.as_str()));
        if key.is_empty() && !table.primary_key.is_empty() {
            return Err(SqlError::new(table.span, "the PRIMARY KEY has only metadata columns")
                .hint("add the columns of the database's primary key"));
        }
        let is_upsert = options.choice("changelog-mode", &[("all", false), ("upsert", true)])?.unwrap_or(false);
        let obstacle = match mode {
            _ if key.is_empty() => Some("declare the database's PRIMARY KEY"),
            LatestOffset => Some("remove 'scan.startup.mode': the job has to store each row before its changes"),
            _ => (skipped == Some(true)).then_some("remove 'debezium.skipped.operations': a TRUNCATE starts a repair"),
        };
        if let Some(hint) = obstacle.filter(|_| is_upsert) {
            return Err(options.error("changelog-mode", "cannot be `upsert` for this table").hint(hint));
        }
        Ok(Self {
            hostname: options.require("hostname")?,
            port: options.parse("port", "a port number", |text| text.parse().ok())?,
            username: options.require("username")?,
            password: options.text("password"),
            database: options.require("database-name")?,
            name: options.require("table-name")?,
            mode,
            skips_truncates: skipped.unwrap_or(false),
            key,
            is_upsert: is_upsert && mode != Snapshot,
        })
    }

    /// Tables with equal texts for their `connection` share a reader.
    pub(super) fn source(&self, connection: String, database: Database, copy: Option<TableCopy>) -> TableSource {
        let is_bounded = self.mode == StartupMode::Snapshot;
        let changes = if is_bounded { Changes::InsertOnly } else { Changes::Retract };
        let input =
            Input::Captured(Box::new(Capture { connection: (!is_bounded).then_some(connection), database, copy }));
        TableSource { changes, emit: Emit::Periodic, is_serial: true, is_bounded, input }
    }
}

/// What a metadata column has.
#[derive(Clone)]
pub(super) enum Metadata {
    Constant(Value),
    /// In MySQL, the database.
    Schema,
    Table,
    CommitTime,
}

/// A physical column that the query uses.
struct DecodedColumn {
    index: usize,
    name: String,
    ty: DataType,
    /// Whether the plan may rely on its values to tell rows apart.
    is_key: bool,
}

/// Converts captured rows to rows of the table.
pub(super) struct Decoder {
    width: usize,
    columns: Vec<DecodedColumn>,
    /// Each with its index, and the cast to its declared type.
    metadata: Vec<(usize, Metadata, Evaluator)>,
    /// What the job stores in upsert mode.
    pub(super) copy: Option<TableCopy>,
    pub(super) options: OutputOptions,
    dialect: Dialect,
    zone: Zone,
    marks_bad_rows: bool,
    hint: Hint,
}

impl Decoder {
    /// `names` are the keys of the metadata other than `op_ts`.
    pub(super) fn new(
        scan: &Scan<'_>,
        table: &CapturedTable<'_>,
        dialect: Dialect,
        names: &[(&str, Metadata)],
    ) -> Result<Self, SqlError> {
        let mut columns = Vec::new();
        let key = &scan.table.primary_key;
        let uses = |index: usize| scan.uses(index) || (table.is_upsert && key.contains(&index));
        let uses_key = key.iter().all(|index| uses(*index));
        for (index, column) in physical(scan.table).filter(|(index, _)| uses(*index)) {
            if !(dialect.is_supported)(&column.ty) {
                let error = SqlError::unsupported(column.span, format!("the type {} in a CDC table", column.ty));
                return Err(error.hint("declare the column as STRING"));
            }
            let (name, ty, is_key) = (column.name.clone(), column.ty.clone(), uses_key && key.contains(&index));
            columns.push(DecodedColumn { index, name, ty, is_key });
        }
        let mut filled = Vec::new();
        for (index, column, key) in metadata(scan.table).filter(|(index, ..)| uses(*index)) {
            let (value, ty) = match names.iter().find(|(name, _)| *name == key) {
                Some((_, value)) => (value.clone(), DataType::String),
                None if key == "op_ts" => (Metadata::CommitTime, DataType::TimestampLtz(3)),
                None => {
                    let error = SqlError::new(column.span, format!("this table has no metadata `{key}`"));
                    return Err(error.suggest(key, names.iter().map(|(name, _)| *name).chain(["op_ts"])));
                }
            };
            filled.push((index, value, cast(Expr::column(0, ty), &column.ty, column, scan.zone)?));
        }
        let (width, zone) = (scan.table.columns.len(), scan.zone.clone());
        let read = columns.iter().map(|column| column.index).chain(filled.iter().map(|(index, ..)| *index));
        let describe =
            |index: usize| scan.table.columns.get(index).map(|it| (index, describe_column(&it.name, &it.ty)));
        let times = filled.iter().filter(|(_, value, _)| matches!(value, Metadata::CommitTime));
        let copy = table.is_upsert.then(|| TableCopy {
            width,
            key: key.clone(),
            columns: read.filter_map(describe).collect(),
            commit_times: times.map(|(index, ..)| *index).collect(),
        });
        let key_lacks = |is_wanted: fn(&Metadata) -> bool| {
            let has = |(index, _, name): (usize, _, &str)| {
                key.contains(&index) && names.iter().any(|(known, value)| *known == name && is_wanted(value))
            };
            !key.is_empty() && !metadata(scan.table).any(has)
        };
        let mut options = OutputOptions::default();
        options.upsert_columns = copy.as_ref().map(|it| it.columns.iter().map(|(_, text)| text.clone()).collect());
        let on_change =
            Options::new(scan.table, "").choice("scan.changed-server", &[("fail", false), ("repair", true)])?;
        options.accepts_other_server = table.is_upsert && on_change == Some(true);
        options.key_lacks_schema = key_lacks(|value| matches!(value, Metadata::Schema));
        options.key_lacks_table = key_lacks(|value| matches!(value, Metadata::Table));
        let &Scan { marks_bad_rows, hint, .. } = scan;
        Ok(Self { width, columns, metadata: filled, copy, options, dialect, zone, marks_bad_rows, hint })
    }

    /// The columns that the source has to read.
    pub(super) fn columns(&self) -> Vec<String> {
        self.columns.iter().map(|column| column.name.clone()).collect()
    }

    pub(super) fn decode(&self, row: CapturedRow<'_>) -> Result<Row, UserError> {
        self.convert::<false>(row)
    }

    /// The mark for a row that [`decode`](Self::decode) has refused, or else the job's error.
    #[cold]
    pub(super) fn recover(&self, row: CapturedRow<'_>, error: &UserError) -> Result<Row, UserError> {
        let text = |position| row.bytes(position).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        let fields =
            self.columns.iter().enumerate().map(|(position, column)| (column.name.clone(), text(position).into()));
        let raw = serde_json::Value::Object(fields.collect()).to_string();
        let table = format!("{}.{}", row.schema_name(), row.table_name());
        if !self.marks_bad_rows {
            let raw = cut(&raw, EXCERPT_BYTES);
            return Err(SuppressRestarts::new(format!("{error}; the row of {table} is {raw}; {}", self.hint)).into());
        }
        let position =
            format!("{table}:{}", row.commit_ms().map_or_else(|| "snapshot".to_owned(), |ms| ms.to_string()));
        let mut marked = mark::bad_row(kind_of(row), self.width, raw.as_bytes(), Some(position), &error.to_string());
        // The job's copy of the table has to delete the previous version, and needs the key and the generation for that.
        if let Some(mut key) = self.copy.as_ref().and_then(|_| self.convert::<true>(row).ok()) {
            let annotations = key.values.split_off(self.width);
            marked.values.splice(..self.width, key.values);
            marked.values.extend(annotations);
        }
        Ok(marked)
    }

    #[inline]
    fn convert<const ONLY_KEY: bool>(&self, row: CapturedRow<'_>) -> Result<Row, UserError> {
        if row.ends_generation() {
            return Ok(table_copy::marker(self.width, row.generation()));
        }
        let mut values = Vec::with_capacity(self.width + usize::from(self.copy.is_some()));
        values.extend((0..self.width).map(|_| Value::Null));
        for (position, column @ DecodedColumn { index, name, ty, .. }) in self.columns.iter().enumerate() {
            let Some(bytes) = row.bytes(position).filter(|_| !ONLY_KEY || column.is_key) else { continue };
            let value = (self.dialect.parse)(bytes, ty, &self.zone).ok_or_else(|| {
                let text = String::from_utf8_lossy(bytes);
                format!(
                    "the column `{name}` has the value `{text:.60}`, which is not a valid {ty}; declare a \
                     wider type, or STRING"
                )
            })?;
            if column.is_key && !exact::is_plainly_exact(bytes, ty) {
                self.check_key(column, str::from_utf8(bytes)?, &value)?;
            }
            set(&mut values, *index, value);
        }
        for (index, metadata, cast) in &self.metadata {
            let value = match metadata {
                Metadata::Constant(value) => value.clone(),
                Metadata::Schema => Value::String(row.schema_name().into()),
                Metadata::Table => Value::String(row.table_name().into()),
                Metadata::CommitTime => Value::Timestamp(Timestamp { millis: row.commit_ms().unwrap_or(0), nanos: 0 }),
            };
            set(&mut values, *index, cast.eval(&[value])?);
        }
        if self.copy.is_some() {
            let unchanged = self.columns.iter().enumerate().filter(|(position, _)| row.is_unchanged(*position));
            table_copy::annotate(&mut values, row.generation(), unchanged.map(|(_, column)| column.index));
        }
        Ok(Row::new(kind_of(row), values))
    }

    /// A rounded key would merge rows. Any other column is converted as by `CAST`.
    fn check_key(
        &self,
        DecodedColumn { name, ty, .. }: &DecodedColumn,
        text: &str,
        value: &Value,
    ) -> Result<(), UserError> {
        if exact::is_exact(text, value, ty, &self.zone) {
            return Ok(());
        }
        Err(format!(
            "the key column `{name}` has the value `{text:.60}`, which {ty} cannot represent exactly, so different rows \
             could get the same key; declare the column with the database's type and precision, and define a watermark \
             on a computed column"
        )
        .into())
    }
}

fn kind_of(row: CapturedRow<'_>) -> RowKind {
    match row.kind() {
        ChangeKind::UpdateBefore => RowKind::UpdateBefore,
        ChangeKind::UpdateAfter => RowKind::UpdateAfter,
        ChangeKind::Delete => RowKind::Delete,
        _ => RowKind::Insert,
    }
}
