//! The PostgreSQL replication slots that a job advances. They outlive the job, so the cluster has to know who needs them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::JobGraph;
use crate::layout::StateLayout;

/// The name of the state that carries a slot.
const STATE: &str = "replication-slot-1";

/// A permanent replication slot, as a source declares it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReplicationSlot {
    /// Unique on its server, across all databases.
    pub name: String,
    /// The primary and its standbys, each as `host:port`.
    pub servers: Vec<String>,
    /// The slot retains the log for so many checkpoints before the latest.
    pub commit_delay: u64,
    /// Whether the job reads its tables again if the slot lacks the log that it needs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_replaceable: bool,
    /// How much log it retains on the database's disk, if that was measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_bytes: Option<u64>,
}

impl ReplicationSlot {
    /// A slot at one of these servers.
    pub fn new(name: &str, servers: Vec<String>, commit_delay: u64) -> Self {
        Self { name: name.to_owned(), servers, commit_delay, ..Self::default() }
    }

    /// Whether both name a common server. Two names of one host count as different servers.
    pub fn shares_server(&self, other: &Self) -> bool {
        self.servers.iter().any(|server| other.servers.iter().any(|other| server.eq_ignore_ascii_case(other)))
    }

    /// Whether one of `others` is the same slot.
    pub fn is_among(&self, others: &[Self]) -> bool {
        others.iter().any(|other| self.name == other.name && self.shares_server(other))
    }

    /// Tells a user that the slot is left behind, and how to drop it.
    pub fn drop_advice(&self) -> String {
        format!(
            "the replication slot {self} retains the database's log until you drop it; unless a job or a savepoint \
             needs it, run SELECT pg_drop_replication_slot('{}')",
            self.name
        )
    }

    /// A state without contents that carries it, which is its stored form.
    pub fn to_state(&self) -> StateLayout {
        let json = serde_json::to_string(self).unwrap_or_default();
        StateLayout { types: (String::new(), json), ..StateLayout::opaque(STATE) }
    }
}

impl fmt::Display for ReplicationSlot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}` at {}", self.name, self.servers.join(","))
    }
}

impl JobGraph {
    /// The slots of its sources. Jobs that were built with release 0.1.4 or earlier declare none.
    pub fn replication_slots(&self) -> Vec<ReplicationSlot> {
        let states = self.vertices.iter().flat_map(|vertex| &vertex.operators).flat_map(|operator| &operator.states);
        states
            .filter(|state| state.name == STATE)
            .filter_map(|state| serde_json::from_str(&state.types.1).ok())
            .collect()
    }
}
