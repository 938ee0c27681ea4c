//! The order of primary keys. Only the server can compare text in its collation.

use std::fmt::Write;

use super::CdcSource;
use super::catalog::Catalog;
use crate::cdc::CdcError;
use crate::mysql::column::{Column, Kind, Value};
use crate::mysql::connection::Connection;
use crate::mysql::table::{list, quote};

const KEYS_PER_QUERY: usize = 128;

/// `ENUM` and `SET` are sorted by their numbers but compared as text, so they are sorted as text here.
fn sorted(column: &Column) -> String {
    if column.kind == Kind::Enum { format!("CONCAT({})", quote(&column.name)) } else { quote(&column.name) }
}

/// An expression that compares as the column does, also with another such expression. Dates compare correctly as text.
fn literal(column: &Column, text: &str) -> String {
    let text = match column.kind {
        Kind::Binary => text.trim_start_matches("\\x"),
        Kind::Timestamp => text.trim_end_matches("+00"),
        _ => text,
    };
    let mut plain = String::new();
    column.write_literal(&Value::Text(text.to_owned()), &mut plain);
    match (column.kind, column.collation.split_once('_')) {
        (Kind::Binary, _) => format!("UNHEX({plain})"),
        (Kind::Double, _) => format!("({plain} + 0e0)"),
        (Kind::Time, _) => format!("CAST({plain} AS TIME(6))"),
        (_, Some((charset, _))) => format!("CONVERT({plain} USING {charset}) COLLATE {}", column.collation),
        _ => plain,
    }
}

/// The clauses that read the rows behind a key, in order. The server would not use the index for a comparison of tuples.
pub(super) fn rows_after(catalog: &Catalog, key: Option<&[String]>) -> String {
    let mut condition = if key.is_some() { "FALSE" } else { "TRUE" }.to_owned();
    let mut equal = String::new();
    for (column, text) in catalog.key_columns().zip(key.unwrap_or_default()) {
        let (column, value) = (sorted(column), literal(column, text));
        _ = write!(condition, " OR {equal}{column} > {value}");
        _ = write!(equal, "{column} = {value} AND ");
    }
    format!("FORCE INDEX (PRIMARY) WHERE {condition} ORDER BY {}", list(catalog.key_columns().map(sorted)))
}

/// Sorts keys as the server does.
pub(super) async fn sort(
    connection: &mut Connection,
    catalog: &Catalog,
    keys: Vec<Vec<String>>,
) -> Result<Vec<Vec<String>>, CdcError> {
    if keys.len() < 2 {
        return Ok(keys);
    }
    let rows = list(keys.iter().enumerate().map(|(index, key)| format!("ROW({index}, {})", tuple(catalog, key))));
    let order = list((1..=catalog.key.len()).map(|column| format!("column_{column}")));
    let indexes = connection.texts(&format!("SELECT column_0 FROM (VALUES {rows}) AS k ORDER BY {order}")).await?;
    let sorted = indexes.iter().map(|[index]| keys.get(index.parse::<usize>().ok()?).cloned());
    sorted.collect::<Option<Vec<_>>>().filter(|sorted| sorted.len() == keys.len()).ok_or_else(incomparable)
}

fn tuple(catalog: &Catalog, key: &[String]) -> String {
    list(catalog.key_columns().zip(key).map(|(column, text)| literal(column, text)))
}

fn incomparable() -> CdcError {
    CdcError::Gap("the MySQL server cannot compare primary key values".to_owned())
}

/// Compares keys, over a connection of its own if they are not integers.
pub(super) struct Comparer<'a> {
    source: &'a CdcSource,
    catalog: &'a Catalog,
    connection: Option<Connection>,
}

impl<'a> Comparer<'a> {
    pub(super) fn new(source: &'a CdcSource, catalog: &'a Catalog) -> Self {
        Self { source, catalog, connection: None }
    }

    /// For each key, whether it is at most `bound`.
    pub(super) async fn are_at_most(&mut self, keys: &[Vec<String>], bound: &[String]) -> Result<Vec<bool>, CdcError> {
        let connection = match (compare_locally(self.catalog, keys, bound), &mut self.connection) {
            (Some(results), _) => return Ok(results),
            (None, Some(connection)) => connection,
            (None, absent) => absent.insert(Box::pin(self.source.connect()).await?),
        };
        compare(connection, self.catalog, keys, bound).await
    }

    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }
}

/// None unless all columns are integers.
fn compare_locally(catalog: &Catalog, keys: &[Vec<String>], bound: &[String]) -> Option<Vec<bool>> {
    let numbers = |key: &[String]| key.iter().map(|text| text.parse().ok()).collect::<Option<Vec<i128>>>();
    let bound = numbers(bound).filter(|_| catalog.key_columns().all(|column| column.kind == Kind::Integer))?;
    keys.iter().map(|key| Some(numbers(key)? <= bound)).collect()
}

async fn compare(
    connection: &mut Connection,
    catalog: &Catalog,
    keys: &[Vec<String>],
    bound: &[String],
) -> Result<Vec<bool>, CdcError> {
    let (bound, mut results) = (tuple(catalog, bound), Vec::new());
    for keys in keys.chunks(KEYS_PER_QUERY) {
        let comparisons = list(keys.iter().map(|key| format!("({}) <= ({bound})", tuple(catalog, key))));
        let [digits] = connection.first(&format!("SELECT CONCAT({comparisons})")).await?;
        results.extend(digits.chars().map(|digit| digit == '1'));
    }
    if results.len() == keys.len() { Ok(results) } else { Err(incomparable()) }
}
