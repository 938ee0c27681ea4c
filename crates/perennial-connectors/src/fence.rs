//! Keeps a replaced attempt from writing to a database, by ending its session.
//!
//! Each new connection marks itself with a lock, and then has the leader confirm its attempt. The first connection to a server also
//! ends the marked sessions of all other attempts on the table. A predecessor was confirmed before its successor, so the successor
//! finds its mark, and it is never confirmed again. That needs no clock, and no quorum while a connection lasts.
//!
//! The predecessor may belong to another job, so live writers of the table lose their sessions too. They reconnect and retry.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use perennial::{Lease, LeaseError, RuntimeContext, TaskContext, WriteMode};
use perennial_types::OperatorId;

/// The time that ended sessions have to roll back.
const END_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why a session must not write.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FenceError {
    #[error(transparent)]
    Lease(#[from] LeaseError),
    #[error("the session {0} of an earlier writer of the table does not end")]
    SessionRemains(u64),
}

impl FenceError {
    pub(crate) fn is_transient(&self) -> bool {
        !matches!(self, Self::Lease(LeaseError::TaskEnded))
    }
}

/// Identifies a writer in the database. Both numbers have 31 bits. Jobs of all releases must compute `table` alike.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    pub(crate) table: u32,
    /// Equal for subtasks that were started together, so that they spare each other.
    pub(crate) generation: u32,
}

/// A connection, as far as fencing uses it.
pub(crate) trait Sessions {
    type Error: From<FenceError>;

    /// Marks this session, and returns an id of the server. `None` if sessions cannot be fenced: behind a connection pooler, a mark
    /// would stay on a session that other clients use.
    async fn mark(&mut self, mark: Mark) -> Result<Option<String>, Self::Error>;

    /// This user's sessions with the same table and another generation.
    async fn rivals(&mut self, mark: Mark) -> Result<Vec<u64>, Self::Error>;

    /// Asks the server to end a rival, if it still exists.
    async fn end(&mut self, mark: Mark, session: u64) -> Result<(), Self::Error>;
}

/// Decides when the session of an at-least-once sink may write.
pub(crate) struct Fence {
    task: RuntimeContext,
    lease: Lease,
    /// `None` if only the lease is used.
    mark: Option<Mark>,
    /// The servers that have no session of a predecessor any more.
    cleared: BTreeSet<String>,
}

impl Fence {
    pub(crate) fn new(task: &RuntimeContext, table: &str, mode: WriteMode) -> Self {
        let TaskContext { cluster, job, attempt, .. } = task.task();
        let cluster = cluster.map(|cluster| cluster.to_string()).unwrap_or_default();
        let mark = Mark { table: hash(table), generation: hash(&format!("{cluster} {job} {}", attempt.attempt)) };
        let advisory = task.lease(WriteMode::Append);
        let (lease, mark) = match mode {
            WriteMode::Append => (advisory, None),
            _ if advisory.allows_session_fencing() => (advisory, Some(mark)),
            _ => (task.lease(mode), None),
        };
        Self { task: task.clone(), lease, mark, cleared: BTreeSet::new() }
    }

    /// Prepares a new connection. After an error, the connection must not be used.
    pub(crate) async fn admit<S: Sessions>(&mut self, sessions: &mut S) -> Result<(), S::Error> {
        let Some(mark) = self.mark else { return Ok(()) };
        let Some(server) = sessions.mark(mark).await? else {
            tracing::warn!(
                "the sink cannot end the database sessions of replaced tasks, for example because of a connection \
                 pooler; it writes under a lease instead, and waits while the JobManagers have no quorum"
            );
            (self.mark, self.lease) = (None, self.task.lease(WriteMode::Upsert));
            return Ok(());
        };
        self.lease.confirm().map_err(FenceError::from)?;
        if !self.cleared.contains(&server) {
            end_rivals(sessions, mark).await?;
            self.cleared.insert(server);
        }
        Ok(())
    }

    pub(crate) fn before_transaction(&self) -> Result<(), FenceError> {
        Ok(self.lease.wait()?)
    }

    /// While the transaction waited for a lock, the next attempt may have written newer rows.
    pub(crate) fn before_commit(&self) -> Result<(), FenceError> {
        if self.task.has_ended() { Err(LeaseError::TaskEnded.into()) } else { Ok(self.lease.check()?) }
    }
}

/// Returns when the rivals are gone, because one of them may be in the middle of a commit.
async fn end_rivals<S: Sessions>(sessions: &mut S, mark: Mark) -> Result<(), S::Error> {
    let mut rivals = sessions.rivals(mark).await?;
    for rival in &rivals {
        sessions.end(mark, *rival).await?;
    }
    let deadline = Instant::now() + END_TIMEOUT;
    while let Some(rival) = rivals.first() {
        if Instant::now() >= deadline {
            return Err(FenceError::SessionRemains(*rival).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let remaining = sessions.rivals(mark).await?;
        rivals.retain(|rival| remaining.contains(rival));
    }
    Ok(())
}

/// Uses the hash of operator ids, which is the same in all releases.
fn hash(text: &str) -> u32 {
    (u128::from_be_bytes(*OperatorId::of_uid(text).as_bytes()) >> 97) as u32
}
