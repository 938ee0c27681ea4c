//! Looks after records that are committed and yet hidden from their readers.

use std::time::{Duration, Instant};

use perennial_kafka::producer::{await_commits, complete_markers};
use perennial_kafka::{Cluster, Error};
use perennial_types::error_chain;

/// Time between two looks at transactions that are about to end.
const PAUSE: Duration = Duration::from_millis(20);

/// What is known of the transactions of a subtask that are committed.
#[derive(Debug, Default)]
pub(super) struct Hidden {
    /// Whether some may have been committed while a broker was gone: there and then Kafka can leave out what makes their records visible.
    is_possible: bool,
    /// As of the last look.
    disturbances: u32,
}

impl Hidden {
    /// The transactions of a checkpoint are committed anew: their process has died, and maybe a broker with it.
    pub(super) fn suspect(&mut self) {
        self.is_possible = true;
    }

    /// Looks if there is a reason to. At the end of the stream it waits until all records are visible.
    pub(super) fn look(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        patience: Duration,
        is_end: bool,
        ours: impl Fn(&str) -> bool,
    ) {
        if !self.is_possible && self.disturbances == cluster.disturbances() && !is_end {
            return;
        }
        let until = Instant::now() + patience;
        let mut completed = complete_markers(cluster, topic, patience, &ours);
        while is_end && matches!(completed, Ok(false)) && Instant::now() < until {
            std::thread::sleep(PAUSE);
            completed = complete_markers(cluster, topic, patience, &ours);
        }
        if is_end && completed.is_ok() {
            // Records may also have gone to other topics.
            completed = await_commits(cluster, patience, &ours).and(completed);
        }
        if let Err(error) = &completed {
            let hint = match error {
                Error::GiveUp(_) => "; the sink needs the ALTER permission on the cluster to fix that",
                _ => "",
            };
            tracing::warn!(
                "committed records of the topic {topic} may stay hidden from readers with `read_committed`, because \
                 the sink cannot check or complete their commit markers: {}{hint}",
                error_chain(error)
            );
        }
        self.is_possible = !matches!(completed, Ok(true) | Err(Error::GiveUp(_)));
        self.disturbances = cluster.disturbances();
    }
}
