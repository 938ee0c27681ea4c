//! How the server stores and compares the columns of a table, above all those of its [key](crate::upsert_key).

use tokio_postgres::types::Type;

use super::error::Failure;
use super::precision::NarrowColumn;
use super::session::Transaction;
use super::statement::Table;

/// Name, type, and whether the collation is deterministic, which all are before PostgreSQL 12.
const COLUMNS: &str = "SELECT ARRAY[attname::text, format_type(coalesce(nullif(typbasetype, 0), atttypid), greatest(atttypmod, typtypmod)), \
                       coalesce(to_jsonb(pg_collation) ->> 'collisdeterministic', 'true')] \
                       FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid LEFT JOIN pg_collation ON pg_collation.oid = attcollation \
                       WHERE attrelid = $1::regclass AND attname::text = ANY ($2) ORDER BY attnum";

#[derive(Default)]
pub(super) struct Columns {
    /// The key columns in which different texts can be equal.
    pub(super) loose: Vec<String>,
    pub(super) narrow: Vec<NarrowColumn>,
}

impl Columns {
    pub(super) async fn of(request: &Transaction<'_>, table: &Table) -> Result<Self, Failure> {
        let rows: Vec<Vec<String>> =
            request.query(COLUMNS, &[(&table.name, Type::TEXT), (&table.columns, Type::TEXT_ARRAY)]).await?;
        let mut found = Self::default();
        for [name, ty, is_deterministic] in rows.into_iter().filter_map(|row| <[String; 3]>::try_from(row).ok()) {
            let (index, is_key) = (table.columns.iter().position(|column| *column == name), table.key.contains(&name));
            found.narrow.extend(index.and_then(|index| NarrowColumn::new(index, is_key, &ty)));
            if is_key && (ty.ends_with("citext") || is_deterministic == "false") {
                found.loose.push(name);
            }
        }
        Ok(found)
    }
}
