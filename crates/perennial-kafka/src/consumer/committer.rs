//! Tells a consumer group how far reading has come. It has a thread of its own: nobody who reads waits for the group's coordinator.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use super::{TopicPartition, offsets};
use crate::cluster::Cluster;
use crate::error::Error;

/// Time between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Time between two warnings of errors that may pass.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The way to the thread. Offsets that are not sent yet are replaced by later ones. When this is dropped, the last ones are still sent.
#[derive(Debug)]
pub(super) struct Committer(Arc<Inbox>);

#[derive(Debug, Default)]
struct Inbox {
    state: Mutex<State>,
    news: Condvar,
}

#[derive(Debug, Default)]
struct State {
    offsets: BTreeMap<TopicPartition, i64>,
    is_closed: bool,
}

impl Committer {
    pub(super) fn start(cluster: Cluster, group: String) -> io::Result<Self> {
        let inbox = Arc::new(Inbox::default());
        let committer = Self(Arc::clone(&inbox));
        thread::Builder::new().name("kafka-commits".to_owned()).spawn(move || inbox.run(cluster, &group))?;
        Ok(committer)
    }

    pub(super) fn commit(&self, offsets: BTreeMap<TopicPartition, i64>) {
        self.0.lock().offsets.extend(offsets);
        self.0.news.notify_one();
    }
}

impl Drop for Committer {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.news.notify_one();
    }
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, mut cluster: Cluster, group: &str) {
        let mut warn_at = Instant::now();
        loop {
            let is_idle = |state: &mut State| state.offsets.is_empty() && !state.is_closed;
            let mut state = self.news.wait_while(self.lock(), is_idle).unwrap_or_else(PoisonError::into_inner);
            let (offsets, is_closed) = (mem::take(&mut state.offsets), state.is_closed);
            drop(state);
            let done = if offsets.is_empty() { Ok(()) } else { offsets::commit(&mut cluster, group, &offsets) };
            if let Err(error) = &done {
                let now = Instant::now();
                if now >= warn_at {
                    let error = error as &dyn std::error::Error;
                    tracing::warn!(error, group, "cannot commit the offsets of the consumer group to Kafka");
                    warn_at = now + WARNING_INTERVAL;
                }
            }
            if is_closed {
                return;
            }
            if let Err(Error::Retry(_) | Error::Moved(_)) = done {
                cluster.forget();
                let mut state = self.lock();
                let later = mem::replace(&mut state.offsets, offsets);
                state.offsets.extend(later);
                // The end of the consumer is the only thing that is more urgent.
                let wait = self.news.wait_timeout_while(state, PAUSE, |state| !state.is_closed);
                drop(wait.unwrap_or_else(PoisonError::into_inner));
            }
        }
    }
}
