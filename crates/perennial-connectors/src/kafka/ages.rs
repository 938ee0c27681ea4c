//! How long transactions wait for their commit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial::MetricGroup;
use perennial_types::lock;

use super::KafkaError;

/// When transactions that are not committed began, by slot.
type Begun = BTreeMap<usize, Instant>;

/// The ages of one subtask's transactions, measured against the time after which Kafka aborts them.
pub(super) struct Ages {
    topic: String,
    /// `transaction.timeout.ms`.
    timeout: Duration,
    /// Shared with the metric.
    begun: Arc<Mutex<Begun>>,
    has_checkpoints: bool,
    has_warned: bool,
}

/// The age at which no checkpoint may rely on a transaction any more: its commit needs time, too.
fn age_max(timeout: Duration) -> Duration {
    timeout * 3 / 4
}

impl Ages {
    /// Refuses checkpoints that are so rare that none could ever be completed in time.
    pub(super) fn new(topic: &str, timeout: Duration, interval: Option<Duration>) -> Result<Self, KafkaError> {
        let topic = topic.to_owned();
        match interval.filter(|interval| *interval >= age_max(timeout)) {
            Some(interval) => Err(KafkaError::RareCheckpoints { topic, interval, timeout }),
            None => Ok(Self {
                topic,
                timeout,
                begun: Arc::default(),
                has_checkpoints: interval.is_some(),
                has_warned: false,
            }),
        }
    }

    /// Shows the age of the oldest transaction, in milliseconds as Flink's metrics.
    pub(super) fn show(&self, metrics: &MetricGroup) {
        let begun = Arc::clone(&self.begun);
        metrics.gauge_of("oldestTransactionAge", move || oldest(&lock(&begun)).as_millis() as f64);
    }

    /// A transaction begins.
    pub(super) fn begin(&self, slot: usize) {
        lock(&self.begun).insert(slot, Instant::now());
    }

    /// It is committed, or nothing was written to it.
    pub(super) fn end(&self, slot: usize) {
        lock(&self.begun).remove(&slot);
    }

    /// Warns when half of the time is over. Fails while nothing is lost: Kafka would abort a transaction that a later checkpoint relies on.
    pub(super) fn check(&mut self) -> Result<(), KafkaError> {
        let Self { topic, timeout, .. } = self;
        let (age, timeout) = (oldest(&lock(&self.begun)), *timeout);
        if age > age_max(timeout) {
            return Err(match self.has_checkpoints {
                true => KafkaError::TooOld { topic: topic.clone(), age, timeout },
                false => KafkaError::NoCheckpoints { topic: topic.clone(), timeout },
            });
        }
        let is_old = age > timeout / 2;
        if is_old && !self.has_warned {
            tracing::warn!(
                "a transaction for the topic {topic} has waited for a checkpoint for {} s, and Kafka aborts it after \
                 {} s: take checkpoints more often, or increase `transaction.timeout.ms`",
                age.as_secs(),
                timeout.as_secs()
            );
        }
        self.has_warned = is_old;
        Ok(())
    }
}

fn oldest(begun: &Begun) -> Duration {
    begun.values().min().map(Instant::elapsed).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "depends on real time"]
    fn the_oldest_transaction_is_shown_and_fails_the_task_before_kafka_aborts_it() {
        let seconds = Duration::from_secs;
        let (metrics, mut ages) = (MetricGroup::default(), Ages::new("t", seconds(100), Some(seconds(74))).unwrap());
        ages.show(&metrics);
        let age_s = || metrics.sample().first().map(|age| (age.value().as_f64() / 1000.0) as u64);
        assert_eq!(age_s(), Some(0));
        let began = {
            let begun = Arc::clone(&ages.begun);
            move |slot, ago| {
                lock(&begun).insert(slot, Instant::now() - seconds(ago));
            }
        };
        began(0, 60);
        began(1, 20);
        assert_eq!(age_s(), Some(60));
        assert!(ages.check().is_ok() && ages.has_warned);
        ages.end(0);
        assert_eq!(age_s(), Some(20));
        assert!(ages.check().is_ok() && !ages.has_warned);
        began(1, 76);
        assert!(matches!(ages.check(), Err(KafkaError::TooOld { .. })));
    }

    #[test]
    fn checkpoints_that_always_come_too_late_are_refused_at_once() {
        let refused = Ages::new("t", Duration::from_secs(60), Some(Duration::from_secs(45))).err().unwrap();
        assert!(["every 45 s", "at-least-once"].iter().all(|part| refused.to_string().contains(part)), "{refused}");
    }
}
