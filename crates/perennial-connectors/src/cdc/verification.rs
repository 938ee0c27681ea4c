//! Decides whether a statement has changed rows without logging them, by comparing the table with the checksum of the job's rows.
//!
//! A detached feed reads the table twice and emits nothing: once onwards from the job's state, and once from a new snapshot. The two
//! checksums are compared at a common position of the log. The job then continues from its own position, or fails there.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::feed::Message;
use super::{CdcError, Feed, Integrity, Progress, Reader, ReaderState};

/// Lets a table of the last batch continue despite a [`CdcError::Doubt`], or fails.
pub(super) async fn settle<R: Reader>(
    reader: &R,
    feed: &mut Feed<R::State>,
    index: usize,
    problem: &str,
) -> Result<(), CdcError> {
    let Some(mut progress) = feed.sent.get(index).cloned() else { return Ok(()) };
    let known = progress.integrity.checksum;
    let refuse = |finding: &str| {
        feed.refuse_inexact(&format!("{problem}, and {finding}; empty the job's sinks and start it without state"))
    };
    if known.is_none() {
        refuse("the job has no checksum of the table to rule out changes that the database's log lacks")?;
    }
    if reader.selections().get(progress.table.id.output).is_some_and(|selection| selection.keeps_checksum()) {
        tracing::info!("verifying the table {}: {problem}", reader.describe(&progress.table.id));
        feed.context.metrics().counter("verifications").inc();
        let (difference, verified) = compare(reader, feed, &progress).await?;
        if known.is_some() && difference != 0 {
            refuse("the table's rows now differ from those that the job has read")?;
        }
        progress.integrity.checksum = Some(known.unwrap_or(0).wrapping_add(difference));
        progress.state.iter_mut().for_each(|state| state.trust(&verified));
    } else {
        progress.integrity.is_trusted = true;
    }
    if let Some(sent) = Arc::make_mut(&mut feed.sent).get_mut(index) {
        *sent = progress;
    }
    Ok(())
}

/// What the job's checksum lacks, and the state of the new snapshot at which that holds.
async fn compare<R: Reader>(
    reader: &R,
    feed: &Feed<R::State>,
    progress: &Progress<R::State>,
) -> Result<(u64, R::State), CdcError> {
    let checksum = Some(progress.integrity.checksum.unwrap_or(0));
    let continued = Integrity { checksum, is_trusted: true, ..Integrity::default() };
    let empty = Integrity { checksum: Some(0), ..Integrity::default() };
    let unread = Progress { table: Arc::clone(&progress.table), state: None, integrity: empty };
    let (queue, mut batches) = mpsc::channel(1);
    let mut detached = feed.detach(queue, vec![Progress { integrity: continued, ..progress.clone() }, unread.clone()]);
    let read = async {
        loop {
            detached.rewind();
            match Box::pin(reader.read(&mut detached)).await.map_err(CdcError::split) {
                Ok(_) => {}
                // The new snapshot may have missed a further statement.
                Err((_, CdcError::Doubt(_))) => {
                    let tables = Arc::make_mut(&mut detached.sent);
                    tables.truncate(1);
                    tables.push(unread.clone());
                }
                Err((_, error)) => return error,
            }
        }
    };
    let find = async {
        while let Some(Message::Batch(batch)) = batches.recv().await {
            if let Some(found) = difference(&batch.tables) {
                return Some(found);
            }
        }
        None
    };
    tokio::select! {
        error = read => Err(error),
        Some(found) = find => Ok(found),
    }
}

/// `None` unless both readings of the table are complete, and at the same position.
fn difference<S: ReaderState>(tables: &[Progress<S>]) -> Option<(u64, S)> {
    let [continued, new] = tables else { return None };
    let states @ [earlier, later] = [continued.state.as_ref()?, new.state.as_ref()?];
    let is_whole = states.iter().all(|state| state.is_past_snapshot() && !state.is_in_transaction());
    let difference = new.integrity.checksum?.wrapping_sub(continued.integrity.checksum?);
    (is_whole && earlier.has_position_of(later)).then(|| (difference, later.clone()))
}
