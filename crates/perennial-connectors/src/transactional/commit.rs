//! Publishes a prepared transaction, and finds the rows that a database has lost.

use super::StagedTransaction;

/// What a commit has not found in the database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Loss {
    /// Rows of the writer's earlier transactions, which the database had committed.
    pub(super) committed_rows: i64,
    /// Whether the transaction itself is lost.
    pub(super) has_prepared: bool,
}

/// What a commit does about rows that the writer has committed before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlierRows {
    /// Nothing: release a763c9d numbered transactions, not rows.
    Uncounted,
    /// It writes nothing if some are lost.
    Required,
    /// It proceeds without the lost ones.
    Optional,
}

/// The protocol's tables, within an open transaction of the database.
pub(crate) trait Staging {
    type Error;

    /// Locks a writer, and returns the number of its newest committed row. `None` if the writer is unknown.
    async fn lock(&mut self, writer: &str) -> Result<Option<i64>, Self::Error>;

    /// Transaction, part and row count of a writer's staged batches between two row numbers, in order.
    async fn staged_between(&mut self, writer: &str, after: i64, before: i64) -> Result<Vec<[i64; 3]>, Self::Error>;

    /// How many batches of a transaction are staged.
    async fn staged_parts(&mut self, writer: &str, number: i64) -> Result<i64, Self::Error>;

    /// Moves the staged batches with these transactions and parts to the table.
    async fn publish(&mut self, prepared: &StagedTransaction, batches: &[(i64, i64)]) -> Result<(), Self::Error>;

    /// Raises the numbers of a writer's newest committed row and checkpoint.
    async fn advance(&mut self, writer: &str, row: i64, checkpoint: i64) -> Result<(), Self::Error>;
}

/// Writes the rows of a prepared transaction to where they belong, unless it was done before.
///
/// A database can go back in time, by a failover to an asynchronous replica or a restore. The writer's row numbers then have a gap. What is
/// still staged of that gap is written first, and the rest is reported.
pub(crate) async fn commit<S: Staging>(
    staging: &mut S,
    prepared: &StagedTransaction,
    earlier: EarlierRows,
) -> Result<Loss, S::Error> {
    let StagedTransaction { writer, number, parts, checkpoint, rows, .. } = prepared;
    let gap_after = |newest: i64| if earlier == EarlierRows::Uncounted { 0 } else { (number - 1 - newest).max(0) };
    // Another process may be at it: its end is waited for, and seen by the next statement.
    let Some(newest) = staging.lock(writer).await? else {
        return Ok(Loss { committed_rows: gap_after(0), has_prepared: *parts > 0 });
    };
    let mut loss = Loss { committed_rows: gap_after(newest), has_prepared: false };
    let mut batches = Vec::new();
    if loss.committed_rows > 0 {
        for [number, part, rows] in staging.staged_between(writer, newest, *number).await? {
            loss.committed_rows -= rows;
            batches.push((number, part));
        }
    } else if *parts == 0 {
        return Ok(loss);
    }
    let mut last = number - 1;
    if *parts > 0 {
        match staging.staged_parts(writer, *number).await? {
            staged if staged == *parts => {
                batches.extend((0..staged).map(|part| (*number, part)));
                last += rows.max(&1);
            }
            0 if newest >= (*number).max(1) => return Ok(loss),
            _ => loss.has_prepared = true,
        }
    }
    let is_accepted = earlier == EarlierRows::Optional && gap_after(newest) > 0;
    if loss != Loss::default() && !is_accepted {
        return Ok(loss);
    }
    staging.publish(prepared, &batches).await?;
    staging.advance(writer, last, *checkpoint).await?;
    Ok(loss)
}
