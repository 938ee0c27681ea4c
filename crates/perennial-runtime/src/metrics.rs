//! Metrics that code of the job keeps of itself.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use perennial_types::lock;
use perennial_types::metrics::{MetricKind, UserMetric};

/// Metrics that one operator of one subtask may have of its own. Each travels to the leader with every heartbeat.
const METRICS_MAX: usize = 100;

/// Registers metrics of one operator. Flink's `MetricGroup`. All clones are the same group.
///
/// A name that is asked for again gives the same metric.
#[derive(Clone, Default)]
pub struct MetricGroup {
    metrics: Arc<Mutex<BTreeMap<String, Metric>>>,
}

/// A value, and how it is to be read.
enum Metric {
    /// It lies here.
    Kept(MetricKind, Arc<AtomicU64>),
    /// A gauge that is asked for.
    Asked(Arc<dyn Fn() -> f64 + Send + Sync>),
}

impl Metric {
    fn sample(&self, name: &str) -> UserMetric {
        let (kind, bits) = match self {
            Self::Kept(kind, value) => (*kind, value.load(Ordering::Relaxed)),
            Self::Asked(value) => (MetricKind::Gauge, value().to_bits()),
        };
        UserMetric { name: name.to_owned(), kind, bits }
    }
}

impl MetricGroup {
    /// A number that only grows.
    pub fn counter(&self, name: &str) -> Counter {
        Counter(self.value(name, MetricKind::Counter))
    }

    /// A number that is set.
    pub fn gauge(&self, name: &str) -> Gauge {
        Gauge(self.value(name, MetricKind::Gauge))
    }

    /// A number that `value` is asked for whenever it is shown, such as an age. It is called about once a second, by another thread, and
    /// should return at once.
    pub fn gauge_of(&self, name: &str, value: impl Fn() -> f64 + Send + Sync + 'static) {
        Self::add(&mut lock(&self.metrics), name, Metric::Asked(Arc::new(value)));
    }

    fn value(&self, name: &str, kind: MetricKind) -> Arc<AtomicU64> {
        let mut metrics = lock(&self.metrics);
        if let Some(Metric::Kept(known, value)) = metrics.get(name)
            && *known == kind
        {
            return Arc::clone(value);
        }
        let value = Arc::<AtomicU64>::default();
        Self::add(&mut metrics, name, Metric::Kept(kind, Arc::clone(&value)));
        value
    }

    fn add(metrics: &mut BTreeMap<String, Metric>, name: &str, metric: Metric) {
        if metrics.len() < METRICS_MAX {
            metrics.insert(name.to_owned(), metric);
        } else {
            tracing::warn!("metric `{name}` is not shown: an operator may have at most {METRICS_MAX} custom metrics");
        }
    }

    /// The metrics as they are now, by name.
    pub fn sample(&self) -> Vec<UserMetric> {
        lock(&self.metrics).iter().map(|(name, metric)| metric.sample(name)).collect()
    }
}

impl fmt::Debug for MetricGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.sample()).finish()
    }
}

/// A metric that only grows. Flink's `Counter`.
#[derive(Clone, Debug)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    /// Adds one.
    pub fn inc(&self) {
        self.add(1);
    }

    /// Adds so many.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }
}

/// A metric that is set. Flink's `Gauge`.
#[derive(Clone, Debug)]
pub struct Gauge(Arc<AtomicU64>);

impl Gauge {
    /// Says what the value is now.
    pub fn set(&self, value: f64) {
        self.0.store(value.to_bits(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_gives_one_metric_for_a_name() {
        let group = MetricGroup::default();
        group.counter("retries").inc();
        group.clone().counter("retries").add(2);
        group.gauge("lag").set(-1.5);
        group.gauge_of("age", || 7.0);
        let shown: Vec<_> = group.sample().into_iter().map(|metric| (metric.value().as_f64(), metric.name)).collect();
        assert_eq!(shown, [(7.0, "age".to_owned()), (-1.5, "lag".to_owned()), (3.0, "retries".to_owned())]);
    }

    #[test]
    fn a_group_has_a_bound() {
        let group = MetricGroup::default();
        (0..2 * METRICS_MAX).for_each(|n| group.counter(&n.to_string()).inc());
        assert_eq!(group.sample().len(), METRICS_MAX);
    }
}
