//! Batches that are written again although the table has them: after a connection that broke while the server committed, and after a
//! restart.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::error::PostgresError;
use super::row_count::RowCount;
use super::session::{Session, Transaction};
use super::sink::Output;
use super::statement::Table;

/// Columns of a table that no two rows have alike: its primary key if there is one.
const UNIQUE: &str = "SELECT attname::text FROM pg_attribute WHERE attrelid = $1::regclass AND attnum = ANY ((SELECT indkey FROM pg_index \
                      WHERE indrelid = $1::regclass AND indisunique AND indpred IS NULL AND indexprs IS NULL \
                      ORDER BY indisprimary DESC, indexrelid LIMIT 1)::int2[])";

/// What adds only those rows of a batch that the table does not have, if a refusal may mean such rows.
pub(super) fn output(
    session: &mut Session,
    table: &Table,
    count: Option<RowCount<'_>>,
    refused: &PostgresError,
) -> Option<Output> {
    let is_repeated =
        matches!(refused, PostgresError::Refused { state, .. } if state == SqlState::UNIQUE_VIOLATION.code());
    if !is_repeated || !table.key.is_empty() {
        return None;
    }
    let ask = async |request: &Transaction<'_>| request.query::<String>(UNIQUE, &[(&table.name, Type::TEXT)]).await;
    let unique = session.request(ask).ok()?;
    // The server has given other values to columns that are not written.
    let is_ours = !unique.is_empty() && unique.iter().all(|column| table.columns.contains(column));
    let mut insert = table.insert_missing(&unique);
    if let Some(count) = count {
        insert = count.inserting(&insert);
    }
    is_ours.then(|| Output { statements: vec![insert], key: unique, ..Output::default() })
}
