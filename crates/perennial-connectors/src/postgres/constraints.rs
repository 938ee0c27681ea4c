//! Upserts into a table whose rows depend on each other, through a second unique index or a foreign key to the same table.
//!
//! A batch is written as the last change of each key, in key order. That can violate a constraint which each change satisfies in the
//! order of arrival: for example, a row takes a unique value that another has just given up. Such a batch is written in halves.

use serde_json::value::RawValue;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::error::Failure;
use super::session::Transaction;
use super::statement::Table;
use crate::upsert_key::collision;

/// Whether rows with different keys can collide in an index. A primary key that the sink does not write is generated, and never does.
const CAN_COLLIDE: &str = "SELECT EXISTS (SELECT FROM pg_index, LATERAL (SELECT ARRAY(SELECT attname::text FROM pg_attribute \
                           WHERE attrelid = indrelid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])) AS names) AS indexed \
                           WHERE indrelid = $1::regclass AND (indisexclusion OR indisunique AND NOT names @> $2) \
                           AND (NOT indisprimary OR names && $3))";

/// For each foreign key to the same table, whether a deletion changes the rows that refer to its row.
const REFERS_TO_ITSELF: &str =
    "SELECT confdeltype IN ('c', 'n', 'd') FROM pg_constraint WHERE conrelid = $1::regclass AND confrelid = conrelid";

/// The violations that another order of the changes may avoid.
const VIOLATIONS: [SqlState; 5] = [
    SqlState::CARDINALITY_VIOLATION,
    SqlState::UNIQUE_VIOLATION,
    SqlState::EXCLUSION_VIOLATION,
    SqlState::FOREIGN_KEY_VIOLATION,
    SqlState::RESTRICT_VIOLATION,
];

/// How the rows of different keys depend on each other.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Dependency {
    #[default]
    None,
    /// Their keys can be equal for the table. Written one by one, such keys meet the statement's guard.
    LooseKey,
    /// They can collide in a unique index or an exclusion constraint.
    Index,
    /// They refer to each other, and may also collide.
    ForeignKey { cascades: bool },
}

impl Dependency {
    pub(super) async fn of(request: &Transaction<'_>, table: &Table) -> Result<Self, Failure> {
        let Table { name, key, columns, loose_key, .. } = table;
        if key.is_empty() {
            return Ok(Self::None);
        }
        let foreign_keys: Vec<bool> = request.query(REFERS_TO_ITSELF, &[(name, Type::TEXT)]).await?;
        if !foreign_keys.is_empty() {
            return Ok(Self::ForeignKey { cascades: foreign_keys.contains(&true) });
        }
        let can_collide: Option<bool> = request
            .query_one(CAN_COLLIDE, &[(name, Type::TEXT), (key, Type::TEXT_ARRAY), (columns, Type::TEXT_ARRAY)])
            .await?;
        Ok(match (can_collide, loose_key.is_empty()) {
            (Some(true), _) => Self::Index,
            (_, false) => Self::LooseKey,
            (_, true) => Self::None,
        })
    }
}

/// Runs the statements on a batch, and on ever smaller parts of it while they violate a constraint.
pub(super) async fn write_in_order(
    transaction: &Transaction<'_>,
    statements: &[String],
    json: &str,
) -> Result<(), Failure> {
    // The next part is the last.
    let mut parts = vec![json.to_owned()];
    while let Some(part) = parts.pop() {
        transaction.control("SAVEPOINT part").await?;
        let Err(failure) = transaction.write_all(statements, &part).await else {
            transaction.control("RELEASE part").await?;
            continue;
        };
        let is_violation = failure
            .refusal()
            .is_some_and(|refusal| VIOLATIONS.contains(refusal.code()) || collision(refusal.message()).is_some());
        let Some([first, second]) = is_violation.then(|| halves(&part)).flatten() else { return Err(failure) };
        transaction.control("ROLLBACK TO part; RELEASE part").await?;
        parts.extend([second, first]);
    }
    Ok(())
}

/// `None` for a single record.
fn halves(json: &str) -> Option<[String; 2]> {
    let records: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    let (first, second) = (records.len() > 1).then(|| records.split_at(records.len() / 2))?;
    Some([serde_json::to_string(first).ok()?, serde_json::to_string(second).ok()?])
}
