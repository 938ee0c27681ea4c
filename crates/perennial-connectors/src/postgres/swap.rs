//! Replaces the rows of a table with the staged rows of a backfill, in one transaction.
//!
//! The table itself stays, and with it its grants, indexes, triggers and views. With a key, a row that remains is updated in place,
//! so it keeps its undeclared columns and the rows that refer to it.

use std::time::Duration;

use tokio_postgres::types::Type;

use super::error::Failure;
use super::row_count::RowCount;
use super::session::Transaction;
use super::statement::{Table, literal};
use crate::transactional::SWAP;

/// Limit for each statement, which reads the whole table or backfill.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The server cannot estimate the rows in staged batches, and would choose a join of quadratic cost.
const PLANNER_SETTINGS: &str = "SET LOCAL enable_nestloop = off; SET LOCAL jit = off";

/// The statements that replace the rows of one table.
pub(super) struct Swap<'a> {
    pub(super) table: &'a Table,
    /// `None` if the sink cannot count its rows.
    pub(super) count: Option<RowCount<'a>>,
    /// Whether rows of other writers may be erased.
    pub(super) is_forced: bool,
}

impl Swap<'_> {
    /// A statement that fails if the swap would erase rows of another writer.
    pub(super) fn guard(&self) -> Option<String> {
        if self.is_forced {
            return None;
        }
        let name = &self.table.name;
        let shown = literal(name);
        let own = self.count.map_or_else(|| "0".to_owned(), RowCount::total);
        let block = format!(
            "DECLARE perennial_all bigint; perennial_own bigint; BEGIN
               SELECT (SELECT count(*) FROM {name}), {own} INTO perennial_all, perennial_own;
               IF perennial_all NOT IN (0, perennial_own) THEN
                 RAISE '% has % rows, but the materialized table is known to have written %, so REBUILD could erase rows of \
                   another writer; to replace all rows, use REBUILD FORCE', {shown}, perennial_all, perennial_own
                   USING ERRCODE = 'restrict_violation';
               END IF;
               IF perennial_all > 0 AND EXISTS (
                 SELECT FROM pg_constraint WHERE confrelid = {shown}::regclass AND confdeltype IN ('c', 'n', 'd')
               ) THEN
                 RAISE 'deleting rows of % would change the tables that refer to it; to accept this, use REBUILD FORCE',
                   {shown} USING ERRCODE = 'restrict_violation';
               END IF;
             END"
        );
        Some(format!("DO {}", literal(&block)))
    }

    /// The statements of the transaction, for the rows that `writer` has staged. It discards the staged rows of the `replaced`
    /// writers, because a paused task could commit them after the swap.
    pub(super) fn statements(&self, writer: &str, replaced: &[String]) -> Vec<String> {
        let staged = format!("perennial_staged WHERE writer = {} AND transaction = {SWAP}", literal(writer));
        // The lock lets readers through, but no writer between the guard and the deletion.
        let lock = format!("LOCK TABLE {} IN SHARE ROW EXCLUSIVE MODE", self.table.name);
        let is_replaced = format!("writer = ANY ({}::uuid[])", literal(&format!("{{{}}}", replaced.join(","))));
        let mut statements = vec![
            PLANNER_SETTINGS.to_owned(),
            format!("SELECT FROM perennial_commits WHERE {is_replaced} FOR UPDATE"),
            format!("DELETE FROM perennial_staged WHERE {is_replaced}"),
            lock,
        ];
        statements.extend(self.guard());
        statements.extend(self.table.replace(&format!("(SELECT part, records FROM {staged})")));
        statements.extend(self.count.into_iter().flat_map(RowCount::reset));
        statements.push(format!("DELETE FROM {staged}"));
        // A dry run is rolled back, and would skip deferred constraints.
        statements.push("SET CONSTRAINTS ALL IMMEDIATE".to_owned());
        statements
    }
}

/// The writers of other jobs that have staged rows of a materialized table for this target.
pub(super) async fn replaced_writers(
    transaction: &Transaction<'_>,
    job: &str,
    name: &str,
    target: &str,
) -> Result<Vec<String>, Failure> {
    let select = "SELECT writer::text FROM perennial_commits WHERE job <> $1 AND split_part(split_part(task, ' ', 1), '@', 2) = $2 \
                  AND right(task, length($3) + 1) = ' ' || $3 AND writer IN (SELECT writer FROM perennial_staged)";
    transaction.query(select, &[(&job, Type::TEXT), (&name, Type::TEXT), (&target, Type::TEXT)]).await
}

pub(super) async fn execute(transaction: &Transaction<'_>, statements: &[String]) -> Result<(), Failure> {
    for statement in statements {
        transaction.control_within(STATEMENT_TIMEOUT, statement).await?;
    }
    Ok(())
}
