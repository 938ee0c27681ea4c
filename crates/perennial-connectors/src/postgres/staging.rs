//! Rows that wait in the database for their checkpoint, and the transactions that move them to where they belong.
//!
//! Rows of a transaction are taken out of `perennial_staged` by the same transaction of the database that writes them to their table. What is
//! staged is therefore not written yet, and what is written is not staged any more: whoever commits again finds nothing to do.

use tokio_postgres::types::Type;

use super::constraints::Dependency;
use super::error::Failure;
use super::exactly_once::PostgresTransaction;
use super::session::Transaction;
use super::sink::Output;
use super::swap;
use crate::turn::Written;

/// Keeps subtasks that start together from making the tables at the same time: `CREATE TABLE IF NOT EXISTS` fails then. The number is any.
pub(super) const LOCK: &str = "SELECT pg_advisory_xact_lock(7305430946274951)";

/// Rows in batches, which are not compressed: they live for seconds.
const STAGED: &str = "
CREATE TABLE IF NOT EXISTS perennial_staged (
  writer uuid, transaction bigint, part bigint, records text NOT NULL, PRIMARY KEY (writer, transaction, part));
ALTER TABLE perennial_staged ALTER COLUMN records SET STORAGE EXTERNAL";

/// An attempt of a subtask, and the newest of its rows and checkpoints that are committed. A transaction has the number of its first row.
const COMMITS: &str = "
CREATE TABLE IF NOT EXISTS perennial_commits (
  writer uuid PRIMARY KEY, job text NOT NULL, task text NOT NULL, attempt bigint NOT NULL,
  transaction bigint NOT NULL DEFAULT 0, checkpoint bigint NOT NULL DEFAULT 0)";

/// An attempt of a subtask, as the database knows it.
#[derive(Debug, Clone)]
pub(super) struct Writer {
    pub(super) job: String,
    /// Vertex and subtask, with `@NAME` for a materialized table, and behind a space each: the line of the job, its turn, and the table.
    /// Jobs that have started from each other's snapshots are a line, which has the name of the first.
    pub(super) task: String,
    pub(super) attempt: i64,
}

/// What a commit has not found in the database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Loss {
    /// Rows of the writer's earlier transactions, which the database had committed.
    pub(super) committed_rows: i64,
    /// Whether the transaction itself is lost.
    pub(super) has_prepared: bool,
}

/// What a commit does about rows that the writer has committed before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlierRows {
    /// Nothing: release a763c9d numbered transactions, not rows.
    Uncounted,
    /// It writes nothing if some are lost.
    Required,
    /// It proceeds without the lost ones.
    Optional,
}

/// Makes the tables if they are not there.
pub(super) async fn make_tables(transaction: &Transaction<'_>) -> Result<(), Failure> {
    transaction.control(LOCK).await?;
    // Who has no right to make tables may use those that somebody has made.
    let there = "SELECT to_regclass('perennial_staged') IS NOT NULL AND to_regclass('perennial_commits') IS NOT NULL";
    if !transaction.query_one::<bool>(there, &[]).await?.unwrap_or_default() {
        transaction.control(STAGED).await?;
        transaction.control(COMMITS).await?;
    }
    Ok(())
}

/// Fails if the user lacks a right on the tables. Changes nothing.
pub(super) async fn check_rights(transaction: &Transaction<'_>) -> Result<(), Failure> {
    let statements = "INSERT INTO perennial_staged SELECT * FROM perennial_staged WHERE false; \
                      INSERT INTO perennial_commits SELECT * FROM perennial_commits WHERE false; \
                      UPDATE perennial_commits SET attempt = 0 WHERE false; \
                      DELETE FROM perennial_staged WHERE false; DELETE FROM perennial_commits WHERE false";
    transaction.control(statements).await
}

/// Registers a writer under a new id, or under its old one if the database has lost it. Returns the id.
pub(super) async fn register(
    transaction: &Transaction<'_>,
    writer: &Writer,
    id: Option<&str>,
) -> Result<String, Failure> {
    let insert = "INSERT INTO perennial_commits (writer, job, task, attempt) VALUES (coalesce($4::uuid, gen_random_uuid()), $1, $2, $3) \
                  ON CONFLICT (writer) DO UPDATE SET attempt = $3 RETURNING writer::text";
    let Writer { job, task, attempt } = writer;
    let id = transaction
        .query_one(insert, &[(job, Type::TEXT), (task, Type::TEXT), (attempt, Type::INT8), (&id, Type::TEXT)])
        .await?;
    Ok(id.unwrap_or_default())
}

/// What an attempt of a subtask has written to a table.
#[derive(Debug)]
pub(super) struct Share {
    pub(super) written: Written,
    pub(super) writer: String,
    /// How many rows, unless its version did not count them.
    pub(super) rows: Option<i64>,
}

/// What the jobs of a line have written to a table. A job of a version that did not count turns does not say to which table it writes.
pub(super) async fn written(transaction: &Transaction<'_>, line: &str, table: &str) -> Result<Vec<Share>, Failure> {
    let written = "
        SELECT checkpoint || '-' || split_part(output, ' ', 2) || ' ' || writer || ' ' || transaction
        FROM (SELECT writer, transaction, checkpoint,
                     CASE strpos(task, ' ') WHEN 0 THEN job || ' 0-' || job || ' ' || $2
                                            ELSE substr(task, strpos(task, ' ') + 1) END AS output
              FROM perennial_commits WHERE transaction > 0) AS committed
        WHERE output = $1 || ' ' || split_part(output, ' ', 2) || ' ' || $2";
    let shares: Vec<String> = transaction.query(written, &[(&line, Type::TEXT), (&table, Type::TEXT)]).await?;
    let share = |text: &String| {
        let [written, writer, newest] = text.split(' ').collect::<Vec<_>>().try_into().ok()?;
        let written: Written = written.parse().ok()?;
        let rows = newest.parse().ok().filter(|_| !written.turn.is_uncounted());
        Some(Share { written, writer: writer.to_owned(), rows })
    };
    Ok(shares.iter().filter_map(share).collect())
}

/// Adds a batch to a transaction that is not prepared yet. Doing it again changes nothing.
pub(super) async fn stage(
    transaction: &Transaction<'_>,
    (writer, number, part): (&str, i64, i64),
    json: &str,
) -> Result<(), Failure> {
    let insert = "INSERT INTO perennial_staged VALUES ($1::uuid, $2, $3, $4) ON CONFLICT DO NOTHING";
    let parameters =
        [(&writer as _, Type::TEXT), (&number as _, Type::INT8), (&part as _, Type::INT8), (&json as _, Type::TEXT)];
    transaction.execute(insert, &parameters).await.map(drop)
}

/// Writes the rows of a prepared transaction to where they belong, unless it was done before.
///
/// A database can go back in time, by a failover to an asynchronous replica or a restore. The writer's row numbers then have a gap. What is
/// still staged of that gap is written first, and the rest is reported.
pub(super) async fn commit(
    transaction: &Transaction<'_>,
    prepared: &PostgresTransaction,
    earlier: EarlierRows,
    dependency: Dependency,
) -> Result<Loss, Failure> {
    let PostgresTransaction { writer, number, parts, checkpoint, rows, .. } = prepared;
    let gap_after = |newest: i64| if earlier == EarlierRows::Uncounted { 0 } else { (number - 1 - newest).max(0) };
    // Another process may be at it: its end is waited for, and seen by the next statement.
    let known = "SELECT transaction FROM perennial_commits WHERE writer = $1::uuid FOR UPDATE";
    let Some(newest) = transaction.query_one::<i64>(known, &[(writer, Type::TEXT)]).await? else {
        return Ok(Loss { committed_rows: gap_after(0), has_prepared: *parts > 0 });
    };
    let mut loss = Loss { committed_rows: gap_after(newest), has_prepared: false };
    let mut batches = Vec::new();
    if loss.committed_rows > 0 {
        for [number, part, rows] in staged_between(transaction, writer, newest, *number).await? {
            loss.committed_rows -= rows;
            batches.push((number, part));
        }
    } else if *parts == 0 {
        return Ok(loss);
    }
    let mut last = number - 1;
    if *parts > 0 {
        match staged_parts(transaction, writer, *number).await? {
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
    if *number == swap::TRANSACTION {
        swap::execute(transaction, &prepared.statements).await?;
    } else {
        let output = Output { statements: prepared.statements.clone(), key: Vec::new(), dependency };
        for (number, part) in batches {
            if let Some(json) = take(transaction, writer, number, part).await? {
                output.write(transaction, &json).await?;
            }
        }
    }
    let update = "UPDATE perennial_commits SET transaction = greatest(transaction, $2), checkpoint = greatest(checkpoint, $3) WHERE writer = $1::uuid";
    transaction.execute(update, &[(writer, Type::TEXT), (&last, Type::INT8), (checkpoint, Type::INT8)]).await?;
    Ok(loss)
}

/// How many batches of a transaction are staged.
pub(super) async fn staged_parts(transaction: &Transaction<'_>, writer: &str, number: i64) -> Result<i64, Failure> {
    let count = "SELECT count(*) FROM perennial_staged WHERE writer = $1::uuid AND transaction = $2";
    Ok(transaction.query_one(count, &[(&writer, Type::TEXT), (&number, Type::INT8)]).await?.unwrap_or_default())
}

/// The numbers of committed rows, of those writers that the database knows. Takes no lock, so it waits for no replica.
pub(super) async fn committed_rows(transaction: &Transaction<'_>, writers: &[&String]) -> Result<Vec<i64>, Failure> {
    let select = "SELECT transaction FROM perennial_commits WHERE writer = ANY ($1::uuid[])";
    transaction.query(select, &[(&writers, Type::TEXT_ARRAY)]).await
}

/// Transaction, part and row count of a writer's staged batches between two row numbers, in order.
async fn staged_between(
    transaction: &Transaction<'_>,
    writer: &str,
    after: i64,
    before: i64,
) -> Result<Vec<[i64; 3]>, Failure> {
    let select = "SELECT ARRAY[transaction, part, json_array_length(records::json)] FROM perennial_staged \
                  WHERE writer = $1::uuid AND transaction > $2 AND transaction < $3 ORDER BY transaction, part";
    let batches: Vec<Vec<i64>> =
        transaction.query(select, &[(&writer, Type::TEXT), (&after, Type::INT8), (&before, Type::INT8)]).await?;
    Ok(batches.into_iter().filter_map(|batch| batch.try_into().ok()).collect())
}

/// Takes one batch out of the staged ones.
pub(super) async fn take(
    transaction: &Transaction<'_>,
    writer: &str,
    number: i64,
    part: i64,
) -> Result<Option<String>, Failure> {
    let delete =
        "DELETE FROM perennial_staged WHERE writer = $1::uuid AND transaction = $2 AND part = $3 RETURNING records";
    transaction.query_one(delete, &[(&writer, Type::TEXT), (&number, Type::INT8), (&part, Type::INT8)]).await
}

/// Removes what is staged for a transaction that nobody will commit.
pub(super) async fn discard(transaction: &Transaction<'_>, writer: &str, number: i64) -> Result<(), Failure> {
    let delete = "DELETE FROM perennial_staged WHERE writer = $1::uuid AND transaction = $2";
    transaction.execute(delete, &[(&writer, Type::TEXT), (&number, Type::INT8)]).await.map(drop)
}

/// Removes what earlier attempts of the subtask have staged, and forgets those that have committed nothing. For once a checkpoint of this attempt
/// is complete: what they had prepared for the checkpoint that was restored is committed then, and no checkpoint has the rest.
pub(super) async fn sweep(transaction: &Transaction<'_>, writer: &Writer) -> Result<(), Failure> {
    let delete = "DELETE FROM perennial_staged USING perennial_commits AS old \
                  WHERE perennial_staged.writer = old.writer AND job = $1 AND task = $2 AND attempt < $3";
    let forget = "DELETE FROM perennial_commits WHERE job = $1 AND task = $2 AND attempt < $3 AND transaction = 0";
    let Writer { job, task, attempt } = writer;
    for statement in [delete, forget] {
        transaction.execute(statement, &[(job, Type::TEXT), (task, Type::TEXT), (attempt, Type::INT8)]).await?;
    }
    Ok(())
}
