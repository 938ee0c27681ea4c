//! The leader measures in time how far each member lags in the log, and tells all members which ones do. They all send files.
//!
//! A number of entries says little: some are always in flight, and a few large ones can take minutes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial_base::boxed;
use perennial_blobs::Lagging;
use perennial_meta::MetaStore;
use perennial_rpc::dispatcher::DispatcherClient;
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_types::{JobManagerId, lock};
use tokio::task::JoinSet;

/// A member lags if it lacks an entry that the leader has had for so long.
const LAG_MAX: Duration = Duration::from_secs(2);

/// Pause between two measurements.
const PERIOD: Duration = Duration::from_millis(500);

/// Time that a member has to take an announcement. One of 0.1.5 refuses it, and holds no file back.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

/// An end of the leader's log, which a member has to reach.
#[derive(Debug, Clone, Copy)]
struct Mark {
    index: u64,
    set_at: Instant,
    is_lagging: bool,
}

impl Mark {
    /// A member that has missed its mark lags until it reaches one in time, because the log has grown meanwhile.
    fn advance(self, acknowledged: u64, last_log: u64, now: Instant) -> Self {
        let is_late = now.duration_since(self.set_at) >= LAG_MAX;
        match acknowledged >= self.index {
            true => {
                Self { index: last_log, set_at: now, is_lagging: self.is_lagging && is_late && acknowledged < last_log }
            }
            false => Self { is_lagging: self.is_lagging || is_late, ..self },
        }
    }
}

/// The lag of the other members. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LagMonitor {
    meta: MetaStore,
    marks: Arc<Mutex<BTreeMap<JobManagerId, Mark>>>,
    /// What this member's own transfers follow.
    pub(crate) lagging: Lagging,
}

impl LagMonitor {
    pub(crate) fn new(meta: MetaStore, lagging: Lagging) -> Self {
        Self { meta, marks: Arc::default(), lagging }
    }

    /// Measures and announces for one leadership. `client` reaches the member at an address.
    pub(crate) async fn run(&self, client: impl Fn(&str) -> Option<DispatcherClient>) {
        lock(&self.marks).clear();
        let mut was_empty = true;
        loop {
            let lagging = self.measure();
            self.lagging.set(&lagging);
            if !(std::mem::replace(&mut was_empty, lagging.is_empty()) && lagging.is_empty()) {
                let mut told = JoinSet::new();
                let others = self.meta.members().into_iter().filter(|member| member.id != self.meta.this());
                for client in others.filter_map(|member| client(&member.address)) {
                    let request = request::Lagging(self.meta.cluster(), lagging.clone());
                    told.spawn(boxed(async move {
                        _ = tokio::time::timeout(ANNOUNCE_TIMEOUT, client.request(request)).await;
                    }));
                }
                told.join_all().await;
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// Advances the marks, and returns the members that lag.
    fn measure(&self) -> Vec<JobManagerId> {
        let ((last_log, acknowledged), now) = (self.acknowledged(), Instant::now());
        let mut marks = lock(&self.marks);
        let advanced = acknowledged.into_iter().map(|(id, index)| {
            let first = Mark { index: last_log, set_at: now, is_lagging: false };
            (id, marks.get(&id).map_or(first, |mark| mark.advance(index, last_log, now)))
        });
        *marks = advanced.collect();
        marks.iter().filter(|(_, mark)| mark.is_lagging).map(|(id, _)| *id).collect()
    }

    /// For each member that is behind, at least how long the leader has had an entry that it lacks.
    pub(crate) fn delays(&self) -> BTreeMap<JobManagerId, Duration> {
        let ((_, acknowledged), marks) = (self.acknowledged(), lock(&self.marks));
        let delay = |(id, index)| Some((id, marks.get(&id).filter(|mark| index < mark.index)?.set_at.elapsed()));
        acknowledged.into_iter().filter_map(delay).collect()
    }

    /// The end of the log, and how much of it each other member has acknowledged to this leader.
    fn acknowledged(&self) -> (u64, Vec<(JobManagerId, u64)>) {
        let last_log = self.meta.standing().last_log;
        let others = self.meta.members().into_iter().filter(|member| member.id != self.meta.this());
        (last_log, others.map(|member| (member.id, last_log.saturating_sub(member.lag.unwrap_or(last_log)))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a member lags after each second, given what it has acknowledged then and where the log ends.
    fn lags(seconds: &[(u64, u64)]) -> String {
        let start = Instant::now();
        let mut mark = Mark { index: 10, set_at: start, is_lagging: false };
        let steps = (1..).zip(seconds).map(|(second, &(acknowledged, last_log))| {
            mark = mark.advance(acknowledged, last_log, start + Duration::from_secs(second));
            if mark.is_lagging { 'L' } else { '-' }
        });
        steps.collect()
    }

    #[test]
    fn a_member_lags_from_a_late_entry_until_it_has_caught_up() {
        assert_eq!(lags(&[(10, 5000), (5000, 9000), (9000, 9001)]), "---", "entries in flight");
        assert_eq!(lags(&[(10, 10), (10, 10), (10, 10)]), "---", "an idle log");
        assert_eq!(lags(&[(7, 10), (8, 10), (9, 10), (10, 10)]), "-LL-", "steady progress through large entries");
        assert_eq!(lags(&[(1, 11), (5, 12), (10, 13), (12, 14), (14, 15), (15, 16)]), "-LLLL-", "a growing log");
    }

    #[test]
    fn a_late_measurement_is_no_lag() {
        let start = Instant::now();
        let mark = Mark { index: 10, set_at: start, is_lagging: false };
        assert!(!mark.advance(10, 11, start + 2 * LAG_MAX).is_lagging);
    }
}
