//! Writes the events of a run as they happen, and knows how things stand now.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use perennial::testing::wire::{self, Task};
use perennial_client::query::Reason;
use perennial_types::deployment::DeploymentStatus;
use perennial_types::{JobId, JobStatus};
use perennial_ui::faults::Fault;

use crate::evidence::{EVENTS, Event, PREPARED, What};

/// Shared by all that watch a run.
#[derive(Clone)]
pub(crate) struct Journal {
    start: Instant,
    now: Arc<Mutex<Now>>,
}

/// How things stand. Events are written under the same lock, so the file has them in the order of their times.
pub(crate) struct Now {
    start: Instant,
    events: File,
    prepared: File,
    pub(crate) prepared_bytes: usize,
    /// Why the run cannot go on, such as an error of the disk. Evidence with a hole proves nothing.
    pub(crate) broken: Option<String>,
    /// The newest answer of each endpoint. A member that does not answer has none.
    pub(crate) views: BTreeMap<String, View>,
    /// When a request to each member last failed, by name.
    pub(crate) unanswered: BTreeMap<String, Instant>,
    /// The job that is verified.
    pub(crate) job: Option<JobId>,
    pub(crate) seen: Option<Seen>,
    /// The name of the job's deployment, if it has one.
    pub(crate) deployment: Option<String>,
    /// When the leader was last asked about that deployment, and its answer.
    pub(crate) deployment_status: Option<(Instant, DeploymentStatus)>,
    /// When the leader was last asked for its health verdict, and its reasons.
    pub(crate) health: Option<(Instant, Vec<Reason>)>,
    /// The clients' job that is not cancelled yet.
    pub(crate) waiting: Option<JobId>,
    /// Every connection of a task, with `None` for those that are closed.
    pub(crate) tasks: Vec<Option<Task>>,
    /// How long the latest records of each of them have waited for their source.
    pub(crate) lags_us: BTreeMap<usize, u64>,
    /// Whether a source of the user's has connected.
    pub(crate) has_wrapper: bool,
    /// Whether a record has passed a source or sink.
    pub(crate) has_records: bool,
    /// The checkpoint of each transaction, and whether it is committed.
    pub(crate) transactions: Vec<(u64, bool)>,
    /// The table of the graph word `upserts`. For each key, its last writer and value.
    pub(crate) upserts: BTreeMap<u64, (u64, u64)>,
    /// For the web UI. A fault that lasts has no end.
    pub(crate) faults: Vec<Fault>,
}

/// What a member says of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) member: String,
    pub(crate) cluster: String,
    pub(crate) epoch: u64,
    pub(crate) leader: Option<String>,
    /// Index of the last entry of the Raft log that it has applied.
    pub(crate) applied: u64,
    /// When it was asked.
    pub(crate) asked: Instant,
}

/// What the leader says of the job and of the TaskManagers.
#[derive(Debug, Clone)]
pub(crate) struct Seen {
    pub(crate) status: JobStatus,
    pub(crate) restarts: u32,
    pub(crate) failure: String,
    pub(crate) hosts: BTreeSet<String>,
    pub(crate) registered: BTreeMap<String, Registration>,
    pub(crate) asked: Instant,
}

/// A TaskManager as the leader knows it.
#[derive(Debug, Clone)]
pub(crate) struct Registration {
    pub(crate) host: String,
    pub(crate) pid: u32,
    pub(crate) heartbeat_age: Duration,
}

impl Journal {
    pub(crate) fn create(directory: &Path) -> Result<Self> {
        let create = |name| {
            File::create(directory.join(name)).with_context(|| format!("cannot write to {}", directory.display()))
        };
        let start = Instant::now();
        let now = Now {
            start,
            events: create(EVENTS)?,
            prepared: create(PREPARED)?,
            prepared_bytes: 0,
            broken: None,
            views: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            job: None,
            deployment: None,
            deployment_status: None,
            seen: None,
            health: None,
            waiting: None,
            tasks: Vec::new(),
            lags_us: BTreeMap::new(),
            has_wrapper: false,
            has_records: false,
            transactions: Vec::new(),
            upserts: BTreeMap::new(),
            faults: Vec::new(),
        };
        Ok(Self { start, now: Arc::new(Mutex::new(now)) })
    }

    pub(crate) fn us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    pub(crate) fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self, what: What) {
        self.now().record(what);
    }
}

impl Now {
    pub(crate) fn record(&mut self, what: What) {
        let written = wire::send(&self.events, &Event { us: self.start.elapsed().as_micros() as u64, what });
        self.note(written);
    }

    /// Stores the lines of a transaction, and gives its number.
    pub(crate) fn prepare(&mut self, task: usize, checkpoint: u64, lines: &[u8]) -> usize {
        let written = self.prepared.write_all(lines);
        self.note(written);
        let bytes = self.prepared_bytes..self.prepared_bytes + lines.len();
        self.prepared_bytes = bytes.end;
        self.record(What::Prepared { task, checkpoint, bytes });
        self.transactions.push((checkpoint, false));
        self.transactions.len() - 1
    }

    /// Writes a row of the upsert table. `writer` is higher for later attempts.
    pub(crate) fn upsert(&mut self, writer: u64, key: u64, value: u64) {
        if self.upserts.insert(key, (writer, value)).is_some_and(|(previous, _)| previous > writer) {
            self.record(What::StaleUpsert { key });
        }
    }

    /// The number of checkpoints with a committed transaction whose number is at least `first`.
    pub(crate) fn checkpoints_committed_from(&self, first: usize) -> usize {
        let committed = self.transactions.iter().skip(first).filter(|(_, is_committed)| *is_committed);
        BTreeSet::from_iter(committed.map(|(checkpoint, _)| checkpoint)).len()
    }

    fn note(&mut self, written: io::Result<()>) {
        if let Err(error) = written {
            self.broken.get_or_insert(format!("cannot write the chaos run's event log: {error}"));
        }
    }
}
