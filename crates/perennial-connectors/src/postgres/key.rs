//! How the server stores and compares the [key columns](crate::upsert_key) of a table.

use tokio_postgres::types::Type;

use super::error::Failure;
use super::session::Transaction;
use super::statement::Table;
use crate::upsert_key::Precision;

/// Name, type, and whether the collation is deterministic, which all are before PostgreSQL 12.
const COLUMNS: &str = "SELECT ARRAY[attname::text, format_type(coalesce(nullif(typbasetype, 0), atttypid), greatest(atttypmod, typtypmod)), \
                       coalesce(to_jsonb(pg_collation) ->> 'collisdeterministic', 'true')] \
                       FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid LEFT JOIN pg_collation ON pg_collation.oid = attcollation \
                       WHERE attrelid = $1::regclass AND attname::text = ANY ($2) ORDER BY attnum";

/// The fractional digits of a time whose type names none.
const SECONDS_DEFAULT: usize = 6;

#[derive(Default)]
pub(super) struct KeyColumns {
    /// Those in which different texts can be equal.
    pub(super) loose: Vec<String>,
    /// Those that round values, by their index in the table's columns.
    pub(super) precisions: Vec<(usize, Precision)>,
}

impl KeyColumns {
    pub(super) async fn of(request: &Transaction<'_>, table: &Table) -> Result<Self, Failure> {
        let rows: Vec<Vec<String>> =
            request.query(COLUMNS, &[(&table.name, Type::TEXT), (&table.key, Type::TEXT_ARRAY)]).await?;
        let mut found = Self::default();
        for [name, ty, is_deterministic] in rows.into_iter().filter_map(|row| <[String; 3]>::try_from(row).ok()) {
            found.precisions.extend(table.columns.iter().position(|column| *column == name).zip(precision(&ty)));
            if ty.ends_with("citext") || is_deterministic == "false" {
                found.loose.push(name);
            }
        }
        Ok(found)
    }
}

/// For a type as `format_type` spells it.
fn precision(ty: &str) -> Option<Precision> {
    let modifier = ty.split(['(', ')']).nth(1);
    match ty.split(['(', ' ']).next()? {
        _ if ty.ends_with("[]") => None,
        "numeric" => modifier?.split_once(',')?.1.parse().ok().map(Precision::Digits),
        "time" | "timestamp" => modifier.map_or(Ok(SECONDS_DEFAULT), str::parse).ok().map(Precision::Seconds),
        "date" => Some(Precision::Days),
        "real" => Some(Precision::Float),
        "double" => Some(Precision::Double),
        _ if ty.starts_with("character varying") => modifier?.parse().ok().map(Precision::Chars),
        _ => None,
    }
}
