//! Exactly-once output to a relational database: the protocol, which a [`Database`] translates to its dialect.
//!
//! Rows wait in the table `perennial_staged` for their checkpoint. The database transaction that writes them to their table also takes them
//! out of the staged ones, so whoever commits again finds nothing to do. `perennial_commits` has the number of each writer's newest
//! committed row. Every attempt is a writer of its own, and only checkpoints name its transactions, so a replaced attempt publishes nothing.

mod commit;
mod sink;

use perennial::{Record, RuntimeContext, UserError};

pub(crate) use commit::{EarlierRows, Loss, Staging, commit};
pub(crate) use sink::ExactlyOnceSink;

use crate::turn::Written;

/// The number of a transaction that replaces all rows of its table. All others have the number of their first row, from 1.
pub(crate) const SWAP: i64 = 0;

/// What a subtask has staged for a checkpoint. It can be committed by whoever reaches the database.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(crate) struct StagedTransaction {
    pub(crate) job: String,
    /// The attempt that has staged it.
    pub(crate) writer: String,
    /// That of its first row, or [`SWAP`].
    pub(crate) number: i64,
    /// 0 if it is of a version that did not count them.
    pub(crate) rows: i64,
    pub(crate) checkpoint: i64,
    /// Batches it consists of, perhaps none.
    pub(crate) parts: i64,
    /// How the dialect writes a batch. The program may have other tables by the time it is committed.
    pub(crate) statements: Vec<String>,
}

/// An attempt of a subtask, as the database knows it.
#[derive(Debug, Clone)]
pub(crate) struct Writer {
    pub(crate) job: String,
    /// Vertex and subtask, with `@NAME` for a materialized table, and behind a space each: the line of the job, its turn, and the table.
    /// Jobs that have started from each other's snapshots are a line, which has the name of the first.
    pub(crate) task: String,
    pub(crate) attempt: i64,
}

/// The key of a staged batch.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) writer: &'a str,
    pub(crate) number: i64,
    pub(crate) index: i64,
}

/// What an attempt of a subtask has written to a table.
#[derive(Debug)]
pub(crate) struct Share {
    written: Written,
    writer: String,
    /// How many rows, unless its version did not count them.
    rows: Option<i64>,
}

impl Share {
    /// Parses `CHECKPOINT-TURN WRITER ROWS`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let [written, writer, newest] = text.split(' ').collect::<Vec<_>>().try_into().ok()?;
        let written: Written = written.parse().ok()?;
        let rows = newest.parse().ok().filter(|_| !written.turn.is_uncounted());
        Some(Self { written, writer: writer.to_owned(), rows })
    }
}

/// Why a database cannot be written in transactions.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(
        "exactly-once delivery needs the tables perennial_staged and perennial_commits, which the user cannot create \
         or use: {0}. Create them and GRANT SELECT, INSERT, UPDATE, DELETE on both, or {ACCEPT_REPLAYS}"
    )]
    Rights(String),
    #[cfg(feature = "mysql")]
    #[error(
        "exactly-once delivery needs transactions, and the engine {engine} of {table} has none. Run ALTER TABLE \
         {table} ENGINE = InnoDB, or {ACCEPT_REPLAYS}"
    )]
    Engine { table: String, engine: String },
}

const ACCEPT_REPLAYS: &str = "accept repeated or stale rows after a restart with 'sink.delivery-guarantee' = \
                              'at-least-once' (in Rust, `with_delivery_guarantee`)";

/// A subtask's connection to its table. Calls retry transient failures, unless their names begin with `try`.
pub(crate) trait Database: Send {
    type Record;

    /// Product and address, for people.
    fn server(&self) -> String;

    /// The target. It is also part of the [`Writer::task`].
    fn table(&self) -> &str;

    fn has_key(&self) -> bool;

    fn materialized_table(&self) -> Option<&str> {
        None
    }

    /// Checks the target. Called once, first.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError>;

    /// Creates the protocol's tables if they are missing, and checks the rights on them.
    fn create_tables(&mut self) -> Result<Option<Obstacle>, UserError>;

    /// Ends the sessions of at-least-once writers of the table, as their [successor](crate::fence) would.
    fn fence_direct_writers(&mut self, context: &RuntimeContext) -> Result<(), UserError>;

    /// Makes the first transaction of a backfill a [`SWAP`], if the sink has to.
    fn begin_swap(&mut self, _context: &RuntimeContext, _job: &str, _writer: &str) -> Result<bool, UserError> {
        Ok(false)
    }

    /// Registers a writer under a new id, or under its old one if the database has lost it. Returns the id.
    fn register(&mut self, writer: &Writer, id: Option<&str>) -> Result<String, UserError>;

    /// What the jobs of a line have written to the table.
    fn written(&mut self, line: &str) -> Result<Vec<Share>, UserError>;

    /// Whether an earlier attempt of the subtask has committed rows at the end of its input, without a checkpoint.
    fn has_committed_at_end(&mut self, writer: &Writer) -> Result<bool, UserError>;

    /// The numbers of committed rows, of those writers that the database knows.
    fn committed_rows(&mut self, writers: &[&str]) -> Result<Vec<i64>, UserError>;

    fn try_committed_rows(&mut self, writer: &str) -> Result<Vec<i64>, UserError>;

    /// Buffers a record. True when the buffer is to be staged.
    fn add(&mut self, record: Self::Record) -> Result<bool, UserError>;

    /// Stages the buffer from this part on, and returns the number of parts. It refuses invalid values before any checkpoint has them.
    fn stage(&mut self, first: Part<'_>) -> Result<i64, UserError>;

    /// How many batches of a transaction are staged.
    fn staged_parts(&mut self, writer: &str, number: i64) -> Result<i64, UserError>;

    /// Ends the open transaction, and returns its [`StagedTransaction::statements`].
    fn prepare(&mut self) -> Result<Vec<String>, UserError>;

    /// Runs [`commit`] in one transaction of the database.
    fn commit(&mut self, prepared: &StagedTransaction, earlier: EarlierRows) -> Result<Loss, UserError>;

    /// Removes what is staged for a transaction that nobody will commit.
    fn try_discard(&mut self, writer: &str, number: i64) -> Result<(), UserError>;

    /// Removes what earlier attempts of the subtask have staged, and forgets those that have committed nothing. For once a checkpoint of
    /// this attempt is complete: what they had prepared for the restored checkpoint is committed then, and no checkpoint has the rest.
    fn sweep(&mut self, writer: &Writer) -> Result<(), UserError>;
}
