//! A model of the log: one committed state, which each member sees with a delay.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_types::{JobId, JobManagerId, JobStatus};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::jobs::{File, Job};
use super::node::Node;
use super::{World, lock};
use crate::{Artifact, CheckpointHead, CompletedCheckpoint, LATENCY_MAX, Log, Member, ReadError};

/// After so long without contact, a member knows that it has no leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) index: u64,
    pub(super) leader: Option<JobManagerId>,
    pub(super) members: Vec<Member>,
    pub(super) jobs: BTreeMap<JobId, Job>,
    /// With their holders.
    pub(super) artifacts: Vec<(File, Vec<JobManagerId>)>,
    /// The artifact that is being uploaded. Only the fault injector knows it.
    pub(super) upload: Option<File>,
    pub(super) is_upgraded: bool,
}

impl State {
    pub(super) fn voters(&self) -> Vec<JobManagerId> {
        self.members.iter().filter(|member| member.voter).map(|member| member.id).collect()
    }

    pub(super) fn job(&mut self, job: JobId) -> &mut Job {
        self.jobs.get_mut(&job).unwrap()
    }

    pub(super) fn is_artifact(&self, file: &File) -> bool {
        self.artifacts.iter().map(|(file, _)| file).chain(&self.upload).any(|other| other.blob == file.blob)
    }

    /// The artifacts, and the files of all retained checkpoints and savepoints.
    pub(super) fn retained(&self) -> Vec<File> {
        let state = self.jobs.values().flat_map(|job| &job.snapshots).flat_map(|snapshot| &snapshot.files);
        distinct(state.chain(self.artifacts.iter().map(|(file, _)| file)))
    }

    /// Those files, and the files of the snapshots and the upload in flight.
    pub(super) fn needed(&self) -> Vec<File> {
        distinct(self.retained().iter().chain(self.jobs.values().flat_map(|job| &job.pending)).chain(&self.upload))
    }
}

fn distinct<'a>(files: impl Iterator<Item = &'a File>) -> Vec<File> {
    BTreeMap::from_iter(files.map(|file| (file.blob.digest, file))).into_values().cloned().collect()
}

/// What one process has applied.
pub(super) struct View {
    /// Whether the process runs 0.1.5.
    pub(super) is_old: bool,
    state: Mutex<Arc<State>>,
    last_contact: Mutex<Option<Instant>>,
    applied: watch::Sender<u64>,
    /// For the repair task. Several receivers of `applied` would wake in a random order.
    pub(super) changed: Notify,
}

impl View {
    pub(super) fn new(state: Arc<State>, is_old: bool) -> Self {
        Self {
            is_old,
            applied: watch::Sender::new(state.index),
            changed: Notify::new(),
            state: Mutex::new(state),
            last_contact: Mutex::default(),
        }
    }

    pub(super) fn state(&self) -> Arc<State> {
        Arc::clone(&lock(&self.state))
    }

    fn apply(&self, state: Arc<State>) {
        *lock(&self.last_contact) = Some(Instant::now());
        if state.index > self.state().index {
            self.applied.send_replace(state.index);
            self.changed.notify_one();
            *lock(&self.state) = state;
        }
    }
}

impl Log for Arc<View> {
    fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    fn staleness(&self) -> Option<Duration> {
        lock(&self.last_contact).map(|at| at.elapsed()).filter(|age| *age < ELECTION_TIMEOUT)
    }

    fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError> {
        Ok(self.state().jobs.iter().map(|(id, job)| (*id, job.status)).collect())
    }

    fn checkpoint_head(&self, job: JobId) -> Result<Option<CheckpointHead>, ReadError> {
        Ok(self.state().jobs.get(&job).map(|job| job.head.clone()))
    }

    fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
        let state = self.state();
        let snapshots = state.jobs.get(&job).into_iter().flat_map(|job| &job.snapshots);
        Ok(snapshots.map(|snapshot| snapshot.entry.clone()).collect())
    }

    fn artifacts(&self) -> Result<Vec<Artifact>, ReadError> {
        let state = self.state();
        let known = state.artifacts.iter().filter(|_| !self.is_old);
        Ok(known.map(|(file, holders)| Artifact { file: file.blob, holders: holders.clone() }).collect())
    }

    fn is_upgraded(&self) -> bool {
        self.state().is_upgraded
    }
}

impl World {
    pub(super) fn state(&self) -> Arc<State> {
        Arc::clone(&lock(&self.committed))
    }

    pub(super) fn commit(&self, change: impl FnOnce(&mut State)) {
        let mut state = State::clone(&self.state());
        state.index += 1;
        change(&mut state);
        *lock(&self.committed) = Arc::new(state);
        if let Some(leader) = self.leader() {
            leader.view.apply(self.state());
        }
    }

    pub(super) fn has_quorum(&self, voters: &[JobManagerId]) -> bool {
        voters.iter().filter(|id| self.node(**id).is_reachable()).count() > voters.len() / 2
    }

    /// The leader, if it can commit.
    pub(super) fn leader(&self) -> Option<Arc<Node>> {
        let state = self.state();
        Some(self.node(state.leader?)).filter(|leader| leader.is_reachable() && self.has_quorum(&state.voters()))
    }

    pub(super) fn leads(&self, node: &Arc<Node>) -> bool {
        self.leader().is_some_and(|leader| Arc::ptr_eq(&leader, node))
    }

    pub(super) async fn hold_elections(&self) {
        loop {
            let voters = self.state().voters();
            let is_due = self.leader().is_none() || (!self.is_healing() && self.random.one_in(30));
            if is_due && self.has_quorum(&voters) {
                let leader = self.random.pick(voters.into_iter().filter(|id| self.node(*id).is_reachable())).unwrap();
                self.note("elected", leader);
                self.commit(|state| state.leader = Some(leader));
            }
            self.random.sleep_ms(200..1500).await;
        }
    }

    /// Sends the log to a member. Garbage collection relies on the bound of the delay.
    pub(super) async fn replicate_log(&self, to: &Node) {
        loop {
            let sent = self.leader().map(|_| self.state());
            self.random.sleep_ms(0..LATENCY_MAX.as_millis() as u64).await;
            if let Some(state) = sent.filter(|_| to.is_reachable()) {
                to.view.apply(state);
            }
            self.random.sleep_ms(0..if self.is_healing() { 8000 } else { 1500 }).await;
        }
    }
}
