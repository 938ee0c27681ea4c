//! The endless `INSERT`s of `perennial sql --local`, which run while the later statements do.

use std::collections::BTreeMap;

use perennial_sql::run_local;
use perennial_sql_planner::{Job, Span, SqlError};
use perennial_types::BadRecordCounts;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub(super) struct LocalInserts {
    running: JoinSet<Result<(), SqlError>>,
    stop: CancellationToken,
}

fn failure(ended: Result<Result<(), SqlError>, tokio::task::JoinError>) -> Option<SqlError> {
    ended.unwrap_or_else(|panic| Err(SqlError::new(Span::default(), format!("an INSERT crashed: {panic}")))).err()
}

/// The last line of a local statement, unless all its records were good.
pub(super) fn report_bad_records(job: &Job, counts: BadRecordCounts) {
    if !counts.is_empty() {
        eprintln!("job `{}`: {counts}", job.name);
    }
}

impl LocalInserts {
    pub(super) fn start(&mut self, job: Job, options: BTreeMap<String, String>) {
        let stop = self.stop.clone();
        self.running.spawn_blocking(move || {
            run_local(&job, options, &mut |_| !stop.is_cancelled()).map(|counts| report_bad_records(&job, counts))
        });
    }

    /// Waits until one of them fails. Returns `None` if all have ended without an error. Cancel-safe.
    pub(super) async fn next_failure(&mut self) -> Option<SqlError> {
        loop {
            if let Some(error) = failure(self.running.join_next().await?) {
                return Some(error);
            }
        }
    }

    /// The error of one that has failed, without waiting.
    pub(super) fn take_failure(&mut self) -> Option<SqlError> {
        std::iter::from_fn(|| self.running.try_join_next()).find_map(failure)
    }

    /// Asks all to commit what they have written, and to end.
    pub(super) fn stop(&self) {
        self.stop.cancel();
    }
}
