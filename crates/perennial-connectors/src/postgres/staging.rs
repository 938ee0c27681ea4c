//! The statements on the two tables of the [transactional sink](crate::transactional).

use tokio_postgres::types::Type;

use super::error::Failure;
use super::session::Transaction;
use super::sink::Output;
use super::swap;
use crate::transactional::{Part, SWAP, Share, StagedTransaction, Staging, Writer};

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

/// Makes the tables if they are not there, and fails if the user lacks a right on them.
pub(super) async fn make_tables(transaction: &Transaction<'_>) -> Result<(), Failure> {
    transaction.control(LOCK).await?;
    // Who has no right to make tables may use those that somebody has made.
    let there = "SELECT to_regclass('perennial_staged') IS NOT NULL AND to_regclass('perennial_commits') IS NOT NULL";
    if !transaction.query_one::<bool>(there, &[]).await?.unwrap_or_default() {
        transaction.control(STAGED).await?;
        transaction.control(COMMITS).await?;
    }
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
    Ok(shares.iter().filter_map(|text| Share::parse(text)).collect())
}

pub(super) async fn has_committed_at_end(transaction: &Transaction<'_>, writer: &Writer) -> Result<bool, Failure> {
    let select = "SELECT true FROM perennial_commits \
                  WHERE job = $1 AND task = $2 AND attempt < $3 AND transaction > 0 AND checkpoint = 0";
    let Writer { job, task, attempt } = writer;
    let found = transaction.query_one(select, &[(job, Type::TEXT), (task, Type::TEXT), (attempt, Type::INT8)]).await?;
    Ok(found.unwrap_or_default())
}

/// Adds a batch to a transaction that is not prepared yet. Doing it again changes nothing.
pub(super) async fn stage(
    transaction: &Transaction<'_>,
    Part { writer, number, index }: Part<'_>,
    json: &str,
) -> Result<(), Failure> {
    let insert = "INSERT INTO perennial_staged VALUES ($1::uuid, $2, $3, $4) ON CONFLICT DO NOTHING";
    let parameters =
        [(&writer as _, Type::TEXT), (&number as _, Type::INT8), (&index as _, Type::INT8), (&json as _, Type::TEXT)];
    transaction.execute(insert, &parameters).await.map(drop)
}

/// The tables within a commit.
pub(super) struct Tables<'a> {
    pub(super) transaction: &'a Transaction<'a>,
    /// What writes the batches.
    pub(super) output: &'a Output,
}

impl Staging for Tables<'_> {
    type Error = Failure;

    async fn lock(&mut self, writer: &str) -> Result<Option<i64>, Failure> {
        let known = "SELECT transaction FROM perennial_commits WHERE writer = $1::uuid FOR UPDATE";
        self.transaction.query_one(known, &[(&writer, Type::TEXT)]).await
    }

    async fn staged_between(&mut self, writer: &str, after: i64, before: i64) -> Result<Vec<[i64; 3]>, Failure> {
        let select = "SELECT ARRAY[transaction, part, json_array_length(records::json)] FROM perennial_staged \
                      WHERE writer = $1::uuid AND transaction > $2 AND transaction < $3 ORDER BY transaction, part";
        let batches: Vec<Vec<i64>> = self
            .transaction
            .query(select, &[(&writer, Type::TEXT), (&after, Type::INT8), (&before, Type::INT8)])
            .await?;
        Ok(batches.into_iter().filter_map(|batch| batch.try_into().ok()).collect())
    }

    async fn staged_parts(&mut self, writer: &str, number: i64) -> Result<i64, Failure> {
        staged_parts(self.transaction, writer, number).await
    }

    async fn publish(&mut self, prepared: &StagedTransaction, batches: &[(i64, i64)]) -> Result<(), Failure> {
        if prepared.number == SWAP {
            return swap::execute(self.transaction, &prepared.statements).await;
        }
        for (number, part) in batches {
            if let Some(json) = take(self.transaction, &prepared.writer, *number, *part).await? {
                self.output.write(self.transaction, &json).await?;
            }
        }
        Ok(())
    }

    async fn advance(&mut self, writer: &str, row: i64, checkpoint: i64) -> Result<(), Failure> {
        let update = "UPDATE perennial_commits SET transaction = greatest(transaction, $2), checkpoint = greatest(checkpoint, $3) WHERE writer = $1::uuid";
        let parameters = [(&writer as _, Type::TEXT), (&row as _, Type::INT8), (&checkpoint as _, Type::INT8)];
        self.transaction.execute(update, &parameters).await.map(drop)
    }
}

/// How many batches of a transaction are staged.
pub(super) async fn staged_parts(transaction: &Transaction<'_>, writer: &str, number: i64) -> Result<i64, Failure> {
    let count = "SELECT count(*) FROM perennial_staged WHERE writer = $1::uuid AND transaction = $2";
    Ok(transaction.query_one(count, &[(&writer, Type::TEXT), (&number, Type::INT8)]).await?.unwrap_or_default())
}

/// The numbers of committed rows, of those writers that the database knows. Takes no lock, so it waits for no replica.
pub(super) async fn committed_rows(transaction: &Transaction<'_>, writers: &[&str]) -> Result<Vec<i64>, Failure> {
    let select = "SELECT transaction FROM perennial_commits WHERE writer = ANY ($1::uuid[])";
    transaction.query(select, &[(&writers, Type::TEXT_ARRAY)]).await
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
