//! Which topics a consumer watches.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// Which topics a consumer watches.
#[derive(Clone)]
#[non_exhaustive]
pub enum Subscription {
    /// These, which have to exist.
    Topics(Vec<String>),
    /// All whose names pass the test, also those that are created later. Kafka's internal topics are left out.
    Matching(Arc<dyn Fn(&str) -> bool + Send + Sync + RefUnwindSafe>),
}

impl Subscription {
    /// Whether topics may come and go.
    pub fn is_pattern(&self) -> bool {
        matches!(self, Self::Matching(_))
    }
}

impl From<Vec<String>> for Subscription {
    fn from(topics: Vec<String>) -> Self {
        Self::Topics(topics)
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topics(topics) => f.write_str(&topics.join(", ")),
            Self::Matching(_) => f.write_str("the topics that match the pattern"),
        }
    }
}
