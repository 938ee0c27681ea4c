//! `PARTITIONED BY` of files: directories such as `region=north/day=2026-03-29` hold the values that the files omit.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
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
    #[error(
        "the partition `{0:.60}…` is too long: the limit is {NAME_BYTES_MAX} bytes for each directory name, and \
         {PATH_BYTES_MAX} bytes for the whole partition path"
    )]
    TooLong(String),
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

    /// The directory of a row, below the table's. Blank text counts as null, as in Flink.
    pub(super) fn directory(&self, row: &Row) -> String {
        let mut path = String::new();
        for (column, field) in &self.columns {
            let value = match row.get(*column) {
                Value::Null => String::new(),
                Value::Bool(value) => value.to_string(),
                value => text::format(value, &field.ty, &self.zone),
            };
            escape(&field.name, &mut path);
            path.push('=');
            escape(if value.trim().is_empty() { &self.default_name } else { &value }, &mut path);
            path.push('/');
        }
        path.pop();
        path
    }

    pub(super) fn check_length(&self, row: &Row) -> Result<(), PartitionError> {
        let path = self.directory(row);
        let fits = path.len() <= PATH_BYTES_MAX && path.split('/').all(|name| name.len() <= NAME_BYTES_MAX);
        if fits { Ok(()) } else { Err(PartitionError::TooLong(path)) }
    }

    /// The partition columns of a file, with their values. If a name occurs twice, the innermost directory counts.
    pub(super) fn values(&self, file: &Path) -> Result<Vec<(usize, Value)>, PartitionError> {
        // A `%` that was never meant as an escape stays as it is.
        let decode = |text: &str| percent_decode_str(text).decode_utf8().unwrap_or(text.into()).into_owned();
        let value = |field: &Field| {
            let mut directories = file.iter().rev().skip(1).filter_map(|name| name.to_str()?.split_once('='));
            match directories.find(|(name, _)| decode(name) == field.name).map(|(_, value)| decode(value)) {
                None => Err(PartitionError::Missing(file.to_owned(), field.clone())),
                Some(value) if value == self.default_name || value == HIVE_DEFAULT_NAME => Ok(Value::Null),
                Some(value) => text::parse(&value, &field.ty, &self.zone)
                    .ok_or_else(|| PartitionError::Invalid(file.to_owned(), field.clone())),
            }
        };
        self.columns.iter().map(|(column, field)| Ok((*column, value(field)?))).collect()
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
