//! How sinks are kept from writing after their attempt was replaced.

use super::ConfigValue;

/// The values of `execution.sink.fencing`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SinkFencing {
    /// Sinks that write by key are fenced by their database, or need a lease. Other sinks ask the leader after a pause.
    Auto,
    /// Every sink without transactions needs a lease.
    Lease,
    /// Sinks only ask the leader after a pause.
    BestEffort,
}

impl ConfigValue for SinkFencing {
    const EXPECTED: &'static str = "`auto`, `lease` or `best-effort`";
    fn parse(text: &str) -> Option<Self> {
        match text.trim().to_ascii_lowercase().as_str() {
            "auto" => Some(Self::Auto),
            "lease" => Some(Self::Lease),
            "best-effort" => Some(Self::BestEffort),
            _ => None,
        }
    }
}
