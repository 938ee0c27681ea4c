//! A member that is alone in its group, and whose data directory went back in time.
//!
//! Its TaskManagers have followed epochs that it does not remember, and refuse what a leader of an earlier one orders. They say which epoch that was,
//! and the member leads in a later one. In a group with others nobody does this: there the others know, and refuse the member
//! ([`crate::admission`]).

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use perennial_base::BoxFuture;
use perennial_types::LeaderEpoch;

use crate::raft::{Vote, log_id};
use crate::store::MetaStore;

/// Whom the vote is for that takes this member to the other epoch: nobody has this number.
const NOBODY: u64 = 0;

impl MetaStore {
    /// A TaskManager has followed this epoch. If this member is alone and does not remember it, it goes on in a later one.
    pub fn lead_after(&self, epoch: LeaderEpoch) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let inner = &self.inner;
            // Every TaskManager says it, with every heartbeat.
            let Ok(_alone) = inner.changing.try_lock() else { return };
            let own = inner.raft.server_metrics().borrow_watched().vote;
            let term = own.leader_id().term;
            if epoch.0 <= term || !inner.identity.members().is_sole_voter(self.this()) {
                return;
            }
            tracing::warn!(
                term,
                seen = epoch.0,
                "the data directory of this JobManager is outdated: TaskManagers have seen a later Raft term (leader \
                 election) than it contains; starting a new election"
            );
            let last_log_id = Some(log_id(epoch.0, 0));
            let request =
                VoteRequest { vote: Vote::new(epoch.0, NOBODY), last_log_id, leadership_transfer_from: Some(own) };
            let voted = inner.raft.vote(request).await.map(drop);
            let elected = match voted {
                Ok(()) => inner.raft.trigger().elect(false).await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            if let Err(error) = elected {
                tracing::warn!(
                    error,
                    "this JobManager has an outdated data directory, and cannot start the election for a later Raft term"
                );
            }
        })
    }
}
