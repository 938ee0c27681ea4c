//! `PARTITIONED BY` of files: directories such as `region=north/day=2026-03-29` hold the values that the files omit.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use perennial_formats::names::{AmbiguousName, match_columns};
use perennial_sql_expr::{DataType, Field, Row, Value, Zone, text};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{ColumnKind, Table};

use crate::options::Options;

pub(super) const DEFAULT_NAME: &str = "__DEFAULT_PARTITION__";

/// What Hive, Spark and pyarrow write for null.
const HIVE_DEFAULT_NAME: &str = "__HIVE_DEFAULT_PARTITION__";

/// The file sink keeps directories within these limits as they are. It may shorten others, which would change their values.
const NAME_BYTES_MAX: usize = 250;
const PATH_BYTES_MAX: usize = 500;
const COLUMNS_MAX: usize = 30;

#[derive(Debug, thiserror::Error)]
pub(super) enum PartitionError {
    #[error("the file {} is not in a directory `{}=…`, which PARTITIONED BY requires", .0.display(), .1.name)]
    Missing(PathBuf, Field),
    #[error("the value of the partition column `{}` in the path {} is not a valid {}", .1.name, .0.display(), .1.ty)]
    Invalid(PathBuf, Field),
    #[error("the directories in the path {} are ambiguous: {}", .0.display(), .1)]
    AmbiguousName(PathBuf, AmbiguousName),
    #[error(
        "the partition `{0:.60}…` is too long: the limit is {NAME_BYTES_MAX} bytes for each directory name, and \
         {PATH_BYTES_MAX} bytes for the whole partition path"
    )]
    TooLong(String),
    #[error(
        "the value {1} of the partition column `{0}` occurs twice in the session's time zone, so its directory would \
         stand for another instant; set 'table.local-time-zone' to UTC, or partition by a TIMESTAMP"
    )]
    Ambiguous(String, String),
}

#[derive(Clone)]
pub(super) struct Partitioning {
    columns: Vec<(usize, Field)>,
    /// Stands for null.
    default_name: String,
    zone: Zone,
}

impl Partitioning {
    pub(super) fn of(table: &Table, zone: &Zone) -> Result<Self, SqlError> {
        use DataType::{Array, Bytes, IntervalMillis, IntervalMonths, Map, Multiset};
        let mut columns = Vec::new();
        for (index, column) in
            table.partitioned_by.iter().filter_map(|index| Some((*index, table.columns.get(*index)?)))
        {
            let unsupported = match &column.ty {
                ty
                @ (Array(_) | Bytes | IntervalMillis | IntervalMonths | Map(..) | Multiset(_) | DataType::Row(_)) => {
                    format!("a column of type {ty}")
                }
                _ if column.kind != ColumnKind::Physical => "a computed or metadata column".to_owned(),
                _ if columns.len() == COLUMNS_MAX => format!("more than {COLUMNS_MAX} columns"),
                ty => {
                    columns.push((index, Field::new(&column.name, ty.clone())));
                    continue;
                }
            };
            return Err(SqlError::unsupported(column.span, format!("PARTITIONED BY {unsupported}")));
        }
        let default_name = Options::new(table, "").text("partition.default-name").unwrap_or(DEFAULT_NAME).to_owned();
        Ok(Self { columns, default_name, zone: zone.clone() })
    }

    /// The directory of a row, below the table's.
    pub(super) fn directory(&self, row: &Row) -> String {
        let mut path = String::new();
        for (column, field) in &self.columns {
            escape(&field.name, &mut path);
            path.push('=');
            match row.get(*column) {
                Value::Null => escape(&self.default_name, &mut path),
                Value::Bool(value) => path.push_str(if *value { "true" } else { "false" }),
                // Written plainly, readers would take these for null.
                Value::String(value) if value.trim().is_empty() || self.means_null(value) => {
                    value.bytes().for_each(|byte| _ = write!(path, "%{byte:02X}"));
                }
                value => escape(&text::format(value, &field.ty, &self.zone), &mut path),
            }
            path.push('/');
        }
        path.pop();
        path
    }

    fn means_null(&self, text: &str) -> bool {
        text == self.default_name || text == HIVE_DEFAULT_NAME
    }

    /// Refuses a row whose directory would not give its values back.
    pub(super) fn check(&self, row: &Row) -> Result<(), PartitionError> {
        for (column, field) in &self.columns {
            if let (value @ Value::Timestamp(time), DataType::TimestampLtz(_)) = (row.get(*column), &field.ty)
                && self.zone.to_instant(self.zone.to_local(time.millis)) != time.millis
            {
                return Err(PartitionError::Ambiguous(field.name.clone(), text::format(value, &field.ty, &self.zone)));
            }
        }
        let path = self.directory(row);
        let fits = path.len() <= PATH_BYTES_MAX && path.split('/').all(|name| name.len() <= NAME_BYTES_MAX);
        if fits { Ok(()) } else { Err(PartitionError::TooLong(path)) }
    }

    /// The partition columns of a file, with their values. If a name occurs twice, the innermost directory counts.
    pub(super) fn values(&self, file: &Path) -> Result<Vec<(usize, Value)>, PartitionError> {
        // A `%` that was never meant as an escape stays as it is.
        let decode = |text: &str| percent_decode_str(text).decode_utf8().unwrap_or(text.into()).into_owned();
        let mut escaped_default = String::new();
        escape(&self.default_name, &mut escaped_default);
        let directories = file.parent().into_iter().flatten().filter_map(|name| name.to_str()?.split_once('='));
        let directories = BTreeMap::from_iter(directories.map(|(name, value)| (decode(name), value)));
        let names = Vec::from_iter(self.columns.iter().map(|(_, field)| &field.name));
        let matches = match_columns(&names, &Vec::from_iter(directories.keys()))
            .map_err(|error| PartitionError::AmbiguousName(file.to_owned(), error))?;
        let value = |field: &Field, directory: Option<usize>| match directory
            .and_then(|index| directories.values().nth(index))
            .copied()
        {
            None => Err(PartitionError::Missing(file.to_owned(), field.clone())),
            Some(value) if self.means_null(value) || value == escaped_default => Ok(Value::Null),
            Some(value) => text::parse(&decode(value), &field.ty, &self.zone)
                .ok_or_else(|| PartitionError::Invalid(file.to_owned(), field.clone())),
        };
        self.columns
            .iter()
            .zip(matches)
            .map(|((column, field), directory)| Ok((*column, value(field, directory)?)))
            .collect()
    }
}

/// Escapes the characters that Hive and Flink escape. Unlike in a URL, other letters stay readable.
fn escape(text: &str, out: &mut String) {
    for character in text.chars() {
        if character.is_ascii_control() || "\"#%'*/:=?\\{}[]^".contains(character) {
            let _ = write!(out, "%{:02X}", u32::from(character));
        } else {
            out.push(character);
        }
    }
}
