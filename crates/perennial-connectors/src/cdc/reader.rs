//! What a database implements, and the thread that runs it: reconnections and repairs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use perennial::{JobError, Record, SuppressRestarts, UserError};
use perennial_types::{JobGraph, error_chain};
use tokio::time::{sleep, timeout};

use super::feed::Message;
use super::table::{self, Shards};
use super::{CdcError, Feed, InTable, NameFilter, Progress, Selection, TableId, verification};
use crate::pauses::PAUSES;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that lasted this long resets the back-off. It exceeds the timeouts of a server that does not answer.
const STABLE_CONNECTION: Duration = Duration::from_secs(120);

/// The least time between two repairs of one table, whose cause may recur at once.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);

/// A task that ends later leaves its slot: its process may have been paused, while a successor has taken checkpoints.
const FAILED_START_MAX: Duration = Duration::from_secs(60);

/// What checkpoints store for one table.
pub(crate) trait ReaderState: Record {
    /// Whether the table has been read to its end.
    fn is_snapshot_complete(&self) -> bool;

    /// Whether the following rows are in commit order, so that watermarks may advance.
    fn is_past_snapshot(&self) -> bool;

    /// Whether only a part of a transaction's changes to the table has been read.
    fn is_in_transaction(&self) -> bool;

    /// Whether both tables have been read up to the same point of the log.
    fn has_position_of(&self, other: &Self) -> bool;

    /// Records that no statement before the later state `verified` needs a [`CdcError::Doubt`].
    fn trust(&mut self, verified: &Self);
}

/// How a connection attempt ends without an error.
pub(crate) enum Attempt {
    Finished,
    /// The set of tables to read has changed.
    Reconnect,
}

/// Reads tables of one database. Its futures run on a single-threaded runtime of their own, and are dropped when the task ends.
pub(crate) trait Reader: Send + Sync + 'static {
    type State: ReaderState;

    /// One for each output.
    fn selections(&self) -> &[Selection];

    /// A table and its server, for messages. Never the password.
    fn describe(&self, table: &TableId) -> String;

    /// False if it finishes after the snapshot.
    fn reads_log(&self) -> bool;

    /// The schemas and names of the tables that pass both filters, in a stable order.
    async fn find_tables(&self, filters: [NameFilter<'_>; 2]) -> Result<Vec<(String, String)>, CdcError>;

    /// Checks rights, settings and names at submission, and that the server can serve the whole job. Changes nothing in the database.
    async fn check(&self, tables: &[Progress<Self::State>], graph: &JobGraph) -> Result<(), CdcError>;

    /// Fails with [`CdcError::OtherServer`] if the state may be from another server.
    async fn check_server(&self, state: &Self::State) -> Result<(), CdcError>;

    /// Connects and reads the feed's tables, each from its state or from the start. Called again with the last states sent.
    /// A reader sends a batch, even an empty one, as soon as it knows that it can continue from those states.
    async fn read(&self, feed: &mut Feed<Self::State>) -> Result<Attempt, CdcError>;

    /// Called if the task ends before any checkpoint needs the slot of [`Feed::has_created_slot`].
    async fn drop_created_slot(&self) -> Result<(), CdcError> {
        Ok(())
    }

    /// By how many completed checkpoints [`Feed::committed`] lags.
    fn commit_delay(&self) -> usize {
        0
    }
}

/// Expands patterns with a function like [`Reader::find_tables`]. A table whose name looks like a pattern takes precedence.
pub(crate) async fn find_shards(
    selections: &[Selection],
    mut find: impl AsyncFnMut([NameFilter<'_>; 2]) -> Result<Vec<(String, String)>, CdcError>,
) -> Result<Vec<TableId>, CdcError> {
    let shards = expand(selections, &mut find).await?.into_iter().enumerate();
    let ids = shards.flat_map(|(output, names)| names.into_iter().flatten().map(move |name| (output, name)));
    Ok(ids.map(|(output, (schema, name))| TableId { output, schema, name }).collect())
}

async fn expand(
    selections: &[Selection],
    mut find: impl AsyncFnMut([NameFilter<'_>; 2]) -> Result<Vec<(String, String)>, CdcError>,
) -> Result<Shards, CdcError> {
    let mut shards = Vec::new();
    for (output, selection) in selections.iter().enumerate() {
        let (filters, id) = (selection.filters(), selection.id(output));
        let exact = [NameFilter::Exact(&selection.schema), NameFilter::Exact(&selection.table)];
        let is_pattern = filters.iter().any(|it| it.is_pattern()) && find(exact).await.in_table(&id)?.is_empty();
        shards.push(if is_pattern { Some(find(filters).await.in_table(&id)?) } else { None });
    }
    Ok(shards)
}

/// Passes without a definite answer: the task repeats all checks.
pub(super) fn check<R: Reader>(reader: &R, graph: &JobGraph) -> Result<(), JobError> {
    let all = async || {
        let shards = expand(reader.selections(), async |filters| reader.find_tables(filters).await).await?;
        reader.check(&table::select(reader.selections(), &shards, &[], &mut Vec::new())?, graph).await
    };
    let ask = || block_on(async { timeout(CHECK_TIMEOUT, Box::pin(all())).await.ok()?.err() }).ok()?;
    // The job's `main` may itself run in an asynchronous runtime.
    match thread::scope(|scope| scope.spawn(ask).join()).ok().flatten().map(CdcError::split) {
        None | Some((_, CdcError::Unavailable(_))) => Ok(()),
        Some((table, error)) => Err(JobError::other(failure(reader, table.as_ref(), error))),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot capture changes to the table {table}")]
struct CaptureFailure {
    table: String,
    source: UserError,
}

/// Describes one table, or with `None` all of them.
fn describe(reader: &impl Reader, table: Option<&TableId>) -> String {
    match (table, reader.selections()) {
        (Some(table), _) => reader.describe(table),
        (None, [only]) => reader.describe(&only.id(0)),
        (None, [first, others @ ..]) => format!("{} and {} more", reader.describe(&first.id(0)), others.len()),
        (None, []) => String::new(),
    }
}

pub(super) fn failure(reader: &impl Reader, table: Option<&TableId>, source: impl Into<UserError>) -> UserError {
    CaptureFailure { table: describe(reader, table), source: source.into() }.into()
}

pub(crate) fn block_on<O>(future: impl Future<Output = O>) -> io::Result<O> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output = runtime.block_on(future);
    // Dropping the runtime would wait for a pending DNS lookup.
    runtime.shutdown_background();
    Ok(output)
}

/// What follows from an error.
#[derive(Debug, PartialEq)]
enum Recovery {
    Retry,
    /// Discards the state of the tables that the error concerns. Their new start repeats all checks, so a lasting cause is reported there.
    Repair,
    RestartTask,
    FailJob,
}

fn concerns<S>(table: Option<&TableId>, progress: &Progress<S>) -> bool {
    table.is_none_or(|id| progress.table.id == *id)
}

/// `selected` are the tables of the failed attempt, and `sent` those of the last batch.
fn recovery<S>(
    error: &CdcError,
    table: Option<&TableId>,
    [selected, sent]: [&[Progress<S>]; 2],
    has_started: bool,
) -> Recovery {
    let mut begun = sent.iter().filter(|it| concerns(table, it) && it.state.is_some()).peekable();
    let shard = selected.iter().find(|it| it.table.is_shard && table == Some(&it.table.id));
    let is_being_repaired = sent.iter().any(|it| concerns(table, it) && it.table.is_being_repaired());
    // A migration may drop a table before it creates the replacement.
    let may_return = |it: &Progress<S>| {
        it.table.is_upsert && it.has_rows() && table.is_some_and(|id| id.output == it.table.id.output)
    };
    match error {
        CdcError::Unavailable(_) => Recovery::Retry,
        _ if !has_started => Recovery::FailJob,
        CdcError::Refused(_) => Recovery::RestartTask,
        // A repair from a wrong address would overwrite the sinks.
        CdcError::OtherServer(_) | CdcError::Inexact(_) => Recovery::FailJob,
        CdcError::NoTable(_) if shard.is_some() || sent.iter().any(may_return) => Recovery::Retry,
        // The statements that prepare a new shard or a replaced table may still be running.
        _ if begun.peek().is_none() && (shard.is_some_and(|it| it.table.is_late) || is_being_repaired) => {
            Recovery::Retry
        }
        // No row of these tables has been sent since the missing changes.
        _ if begun.peek().is_none() && error.gap().is_some() => Recovery::Retry,
        _ if begun.peek().is_some() && begun.all(|it| it.table.is_upsert) => Recovery::Repair,
        _ => Recovery::FailJob,
    }
}

fn accepts_other_server(reader: &impl Reader) -> bool {
    reader.selections().iter().all(|selection| selection.options.accepts_other_server)
}

/// A repair discards the states that would reveal a wrong server, so this check precedes all others.
async fn check_server<R: Reader>(reader: &R, state: Option<&R::State>) -> Result<(), CdcError> {
    let may_repair = reader.selections().iter().any(Selection::is_upsert) && !accepts_other_server(reader);
    let Some(state) = state.filter(|_| may_repair) else { return Ok(()) };
    match reader.check_server(state).await {
        Err(error @ (CdcError::OtherServer(_) | CdcError::Unavailable(_) | CdcError::Refused(_))) => Err(error),
        _ => Ok(()),
    }
}

/// A repair compares with the job's rows, so it cannot retract what a later job has added to the sinks.
fn check_repairs<S: ReaderState>(feed: &mut Feed<S>) -> Result<(), CdcError> {
    let is_repaired = |it: &Progress<S>| {
        it.table.is_being_repaired() || feed.rows.ended.iter().any(|dropped| dropped.id == it.table.id)
    };
    let Some(progress) = feed.sent.iter().find(|it| it.integrity.is_outdated && is_repaired(it)) else { return Ok(()) };
    let problem = format!(
        "the job was restored from an older state and has to repair the table, which would leave later rows in its \
         sinks; {}, or empty the sinks and start it without state (for a materialized table, use REBUILD)",
        feed.context.where_to_start()
    );
    feed.refuse_inexact(&problem).in_table(&progress.table.id)?;
    feed.catch_up();
    Ok(())
}

async fn attempt<R: Reader>(reader: &R, feed: &mut Feed<R::State>) -> Result<Attempt, CdcError> {
    feed.rewind();
    check_server(reader, feed.latest_state.as_ref()).await?;
    let shards = expand(reader.selections(), async |filters| reader.find_tables(filters).await).await?;
    feed.tables = Arc::new(table::select(reader.selections(), &shards, &feed.sent, &mut feed.rows.ended)?);
    check_repairs(feed)?;
    let error = match reader.read(feed).await {
        Ok(attempt) => return Ok(attempt),
        Err(error) => error,
    };
    let CdcError::InTable(id, cause) = &error else { return Err(error) };
    let CdcError::Doubt(problem) = &**cause else { return Err(error) };
    match feed.sent.iter().enumerate().find(|(_, it)| it.table.id == **id && it.state.is_some()) {
        Some((_, progress)) if progress.table.is_upsert => Err(error),
        Some((index, _)) => {
            // Like a new source, the verification may have to wait for open transactions.
            feed.must_resume.store(false, Ordering::Relaxed);
            Box::pin(verification::settle(reader, feed, index, problem)).await.in_table(id).map(|()| Attempt::Reconnect)
        }
        None => Err(CdcError::unavailable(problem.clone())).in_table(id),
    }
}

async fn read_with_retries<R: Reader>(reader: &R, feed: &mut Feed<R::State>) -> Result<(), UserError> {
    let [retries, repairs] = ["retries", "repairs"].map(|name| feed.context.metrics().counter(name));
    let (mut pauses, mut last_repaired) = (PAUSES.iter(), None);
    loop {
        let start = Instant::now();
        let (table, error) = match attempt(reader, feed).await {
            Ok(Attempt::Finished) => return Ok(()),
            Ok(Attempt::Reconnect) => continue,
            Err(error) => error.split(),
        };
        let error = match error {
            CdcError::OtherServer(error) if accepts_other_server(reader) => *error,
            error => error,
        };
        if mem::take(&mut feed.has_sent_rows) || start.elapsed() > STABLE_CONNECTION {
            pauses = PAUSES.iter();
        }
        match recovery(&error, table.as_ref(), [&feed.tables, &feed.sent], feed.has_started) {
            Recovery::Retry => {
                let Some(pause) = pauses.next() else { return Err(failure(reader, table.as_ref(), error)) };
                tracing::warn!(
                    "cannot capture changes to the table {}, retrying in {} ms: {}",
                    describe(reader, table.as_ref()),
                    pause.as_millis(),
                    error_chain(&error)
                );
                retries.inc();
                feed.must_resume.store(true, Ordering::Relaxed);
                sleep(*pause).await;
            }
            Recovery::Repair => {
                let cause = error.gap().map_or_else(|| error.to_string(), str::to_owned);
                tracing::warn!("reading the table {} again: {cause}", describe(reader, table.as_ref()));
                repairs.inc();
                let tables = Arc::make_mut(&mut feed.sent).iter_mut();
                tables.filter(|it| concerns(table.as_ref(), it)).for_each(Progress::start_repair);
                // Like a new source, the snapshot may have to wait for open transactions.
                feed.must_resume.store(false, Ordering::Relaxed);
                if last_repaired.replace(table.clone()) == Some(table) {
                    sleep(REPAIR_INTERVAL.saturating_sub(start.elapsed())).await;
                }
            }
            Recovery::RestartTask => return Err(failure(reader, table.as_ref(), error)),
            Recovery::FailJob => return Err(SuppressRestarts(failure(reader, table.as_ref(), error)).into()),
        }
    }
}

/// The body of the reader's thread.
pub(super) fn run<R: Reader>(reader: &R, mut feed: Feed<R::State>) {
    let (queue, start) = (feed.queue.clone(), Instant::now());
    let result = block_on(async {
        tokio::select! {
            result = read_with_retries(reader, &mut feed) => result,
            () = queue.closed() => Ok(()),
        }
    });
    _ = queue.blocking_send(Message::End(result.unwrap_or_else(|error| Err(failure(reader, None, error)))));
    feed.context.waker().wake();
    if feed.has_created_slot {
        _ = block_on(async {
            // Until then, the task can take a checkpoint.
            queue.closed().await;
            if !feed.is_checkpointed.load(Ordering::Relaxed)
                && start.elapsed() < FAILED_START_MAX
                && !matches!(timeout(CHECK_TIMEOUT, reader.drop_created_slot()).await, Ok(Ok(())))
            {
                tracing::warn!("the source of {} could not drop its unused replication slot", describe(reader, None));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cdc::{CapturedTable, Integrity};

    #[test]
    fn only_tables_in_upsert_mode_are_repaired() {
        let table = |output, is_upsert, state| {
            let id = TableId { output, schema: String::new(), name: String::new() };
            let table =
                CapturedTable { id, is_shard: false, is_late: false, is_upsert, generation: 0, obsolete: Vec::new() };
            Progress { table: Arc::new(table), state, integrity: Integrity::default() }
        };
        let tables = [table(0, true, Some(())), table(1, false, Some(())), table(2, true, None), table(3, false, None)];
        let errors = [CdcError::Gap(String::new()), CdcError::setup("", ""), CdcError::NoTable(String::new())];
        let outcomes = |index: Option<usize>, tables: &[Progress<()>], has_started| {
            let id = index.map(|index| &tables[index].table.id);
            errors.each_ref().map(|error| recovery(error, id, [tables; 2], has_started))
        };
        use Recovery::{FailJob, Repair, Retry};
        assert_eq!(outcomes(Some(0), &tables, true), [Repair, Repair, Retry]);
        assert_eq!(outcomes(Some(1), &tables, true), [FailJob, FailJob, FailJob]);
        assert_eq!(outcomes(Some(2), &tables, true), [Retry, FailJob, FailJob]);
        assert_eq!(outcomes(Some(3), &tables, true), [Retry, FailJob, FailJob]);
        assert_eq!(outcomes(Some(3), &tables, false), [FailJob, FailJob, FailJob]);
        assert_eq!(outcomes(None, &tables, true)[0], FailJob);
        assert_eq!(outcomes(None, &tables[..1], true)[0], Repair);
        let other_server = CdcError::Gap(String::new()).of_other_server();
        assert_eq!(recovery(&other_server, None, [&tables[..1]; 2], true), FailJob);
        let mut repaired = [tables[0].clone()];
        repaired[0].start_repair();
        assert_eq!(outcomes(Some(0), &repaired, true), [Retry, Retry, Retry]);
    }
}
