//! Checkpoints that the cluster keeps itself. What an executor says of its snapshot waits for the way of the files to the JobManagers, and what
//! the leader deploys from a checkpoint waits for their way back. Nobody else waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use perennial_base::OnError;
use perennial_rpc::taskmanager::{
    Action, CheckpointReport, Command, CommandError, Deploy, ExecutionReport, NotifyCheckpoint, StreamId,
    TriggerCheckpoint,
};
use perennial_types::{ByteSize, CheckpointId, ExecutionAttemptId, ExecutionState, JobId, Location};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::commands::ReplyTo;
use super::executors::{Executor, Stage};
use super::{Event, Owner};
use crate::courier::{Courier, Relay};
use crate::executor::Order;

/// Commands that wait for one deployment. A leader sends a handful.
const WAITING_MAX: usize = 256;

/// With so many bytes left, a checkpoint that was given up may have failed for its size.
const UNSENT_BYTES_TOLD: u64 = 1 << 20;

/// What is on its way between executors and JobManagers.
#[derive(Debug, Default)]
pub(super) struct Carrying {
    /// Reports whose files go to the JobManagers.
    out: BTreeMap<(JobId, ExecutionAttemptId, CheckpointId), AbortOnDropHandle<()>>,
    /// Executions that have finished since they made such a report: the end of one is taken for its last word.
    finished: Vec<ExecutionReport>,
    /// By job the deployment whose files are being fetched.
    fetching: BTreeMap<JobId, Fetching>,
    /// Counts them.
    fetches: u64,
    /// Tells the relay whom to ask. None if it does not listen.
    keepers: Option<watch::Sender<Vec<String>>>,
}

/// A deployment that waits for its files.
#[derive(Debug)]
struct Fetching {
    number: u64,
    stream: StreamId,
    deploy: Command,
    /// What the leader has ordered since.
    then: VecDeque<(StreamId, Command)>,
    _task: AbortOnDropHandle<()>,
}

impl Fetching {
    /// Whether nobody wants it any more when this has been carried out.
    fn is_ended_by(&self, action: &Action) -> bool {
        match (action, &self.deploy.action) {
            (Action::StopExecutor, _) => true,
            (Action::Cancel { attempts }, Action::Deploy(deploy)) => {
                deploy.tasks.iter().all(|task| attempts.contains(&task.attempt))
            }
            _ => false,
        }
    }
}

impl Carrying {
    pub(super) fn has_relay(&self) -> bool {
        self.keepers.is_some()
    }

    fn has_report_of(&self, job: JobId, attempt: ExecutionAttemptId) -> bool {
        let from = (job, attempt, CheckpointId(0));
        self.out.range(from..).next().is_some_and(|((of, by, _), _)| (*of, *by) == (job, attempt))
    }
}

impl Owner {
    /// JobManagers that keep and give files: the leader comes after its followers, because its disk is for the log. A member that
    /// knows no leader is probably partitioned from the others, and comes later still.
    pub(super) fn keepers(&self) -> Vec<String> {
        let leader = self.registrar.leader().map(|(stream, _)| stream);
        let mut peers: Vec<_> = self
            .peers
            .iter()
            .map(|(id, peer)| (!peer.knows_leader, Some(*id) == leader, &peer.stream.address))
            .collect();
        peers.sort();
        let mut keepers: Vec<String> = peers.into_iter().map(|(.., address)| address.clone()).collect();
        let others = self.dialled.iter().filter(|address| !keepers.contains(address)).cloned().collect::<Vec<_>>();
        keepers.extend(others);
        keepers
    }

    /// Starts the relay. Without it, tasks wait for all their files.
    pub(super) fn start_relay(&mut self) {
        let relay = match Relay::bind(self.dir.relay()) {
            Ok(relay) => relay,
            Err(error) => {
                return warn!(%error, "cannot start downloading state in the background (lazy restore), so tasks start \
                    only after all their state is downloaded");
            }
        };
        let (courier, stop) = (self.courier.clone(), self.tasks.token().clone());
        let keepers = self.carrying.keepers.insert(watch::Sender::new(self.settings.jobmanagers.clone())).subscribe();
        self.tasks.spawn("relay", OnError::Report, async move {
            relay.serve(courier, keepers, stop).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// Tells the relay which JobManagers are in reach now.
    pub(super) fn update_relay(&self) {
        self.carrying.keepers.iter().for_each(|keepers| _ = keepers.send_replace(self.keepers()));
    }

    /// Has an executor write to a directory of this machine what the cluster is to keep.
    pub(super) fn place_checkpoint(&self, job: JobId, trigger: &mut TriggerCheckpoint) -> Result<(), CommandError> {
        if !Location::new(&trigger.directory).is_cluster() {
            return Ok(());
        }
        let failed =
            |reason: String| CommandError::Failed(format!("cannot create a local checkpoint directory: {reason}"));
        let cluster = self.registrar.cluster().ok_or_else(|| failed("the cluster id is not known yet".to_owned()))?;
        let place = self.courier.place(job, cluster, trigger.checkpoint);
        trigger.directory = place.map_err(|error| failed(error.to_string()))?;
        if trigger.pack_files {
            self.courier.batches(job, |batches| batches.begin(trigger.checkpoint, &self.ledger.running(job)));
        }
        Ok(())
    }

    /// Takes a report whose files have to be brought to the JobManagers first. Gives back any other.
    pub(super) fn bring_out(&mut self, report: CheckpointReport) -> Option<CheckpointReport> {
        if !self.courier.has_to_carry(&report) {
            return Some(report);
        }
        let key = (report.job, report.attempt, report.checkpoint);
        // An executor says again what no leader has settled.
        if !self.carrying.out.contains_key(&key) && !self.ledger.has_heard(&report) {
            let (courier, keepers, events) = (self.courier.clone(), self.keepers(), self.events.clone());
            let bringing = perennial_base::spawn(async move {
                let report = courier.bring_out(report, keepers).await;
                events.tell(Event::BroughtOut(report)).await;
            });
            self.carrying.out.insert(key, AbortOnDropHandle::new(bringing));
        }
        None
    }

    /// The files of a snapshot are with the JobManagers, or cannot be brought there.
    pub(super) fn brought_out(&mut self, report: CheckpointReport) {
        // Settled meanwhile.
        if self.carrying.out.remove(&(report.job, report.attempt, report.checkpoint)).is_some() {
            if !self.kill_if_damaged(report.job) {
                self.pass_on(report);
            }
            self.tell_finished();
        }
    }

    /// Kills an executor whose state on disk is damaged, so that its tasks restart from the last checkpoint. Declining would not do:
    /// a job that tolerates failed checkpoints would keep running without any.
    fn kill_if_damaged(&mut self, job: JobId) -> bool {
        let (Some(damage), Some(executor)) = (self.courier.take_damage(job), self.executors.get(&job)) else {
            return false;
        };
        executor.handle.order(Order::Kill { cause: format!("killed, because {damage}") })
    }

    /// Whether an execution has finished whose last report is on its way. Then its end is told behind that.
    pub(super) fn finishes_later(&mut self, report: &ExecutionReport) -> bool {
        let waits = report.state == ExecutionState::Finished && self.carrying.has_report_of(report.job, report.attempt);
        if waits {
            self.carrying.finished.push(report.clone());
        }
        waits
    }

    fn tell_finished(&mut self) {
        let finished = std::mem::take(&mut self.carrying.finished);
        for report in finished {
            match self.carrying.has_report_of(report.job, report.attempt) {
                true => self.carrying.finished.push(report),
                false => self.changed(report),
            }
        }
    }

    /// Nobody waits any more for what is said of these checkpoints.
    pub(super) fn settle_carried(&mut self, job: JobId, notice: &NotifyCheckpoint) {
        let settled = self.carrying.out.keys().filter(|(of, _, checkpoint)| *of == job && notice.settles(*checkpoint));
        for checkpoint in settled.map(|(_, _, checkpoint)| *checkpoint).collect::<BTreeSet<_>>() {
            let left = self.courier.unsent(job, checkpoint);
            if left >= UNSENT_BYTES_TOLD {
                warn!(
                    %job, %checkpoint, left = %ByteSize(left),
                    "a checkpoint was aborted before its files were uploaded to the JobManagers; if it timed out, \
                     raise execution.checkpointing.timeout or set execution.checkpointing.dir to a bucket"
                );
            }
        }
        self.carrying.out.retain(|(of, _, checkpoint), _| *of != job || !notice.settles(*checkpoint));
        self.courier.batches(job, |batches| batches.settle(notice));
        if let Some(newest) = notice.completed {
            self.courier.completed(job, newest);
        }
        self.tell_finished();
    }

    /// The executor of a job has ended.
    pub(super) fn carry_no_more(&mut self, job: JobId) {
        self.carrying.out.retain(|(of, ..), _| *of != job);
        self.carrying.finished.retain(|report| report.job != job);
    }

    /// Takes a command that has to wait for the files of a deployment, or is one. Gives back any other.
    pub(super) fn hold_back(&mut self, stream: StreamId, command: Command) -> Option<Command> {
        let job = command.job;
        if let Some(fetching) = self.carrying.fetching.get_mut(&job) {
            if fetching.then.len() >= WAITING_MAX {
                let full = "too many commands from the JobManager are waiting for the download of the job's \
                    state"
                    .to_owned();
                self.answer(ReplyTo { stream, id: command.id }, Err(CommandError::Failed(full)));
                return None;
            }
            let (number, is_ended) = (fetching.number, fetching.is_ended_by(&command.action));
            fetching.then.push_back((stream, command));
            if is_ended {
                self.brought_in(job, number, Err("the task was cancelled before its state was downloaded".to_owned()));
            }
            return None;
        }
        let is_ready = matches!(self.executors.get(&job), Some(Executor { stage: Stage::Ready, .. }));
        let (Action::Deploy(deploy), true, Some(cluster)) = (&command.action, is_ready, self.registrar.cluster())
        else {
            return Some(command);
        };
        if !Courier::has_to_fetch(deploy) {
            return Some(command);
        }
        let executor = self.executors.get(&job).filter(|_| self.carrying.has_relay());
        let uses_relay = executor.is_some_and(|executor| executor.uses_relay);
        self.update_relay();
        self.carrying.fetches += 1;
        let (number, deploy) = (self.carrying.fetches, deploy.clone());
        let (courier, keepers, events) = (self.courier.clone(), self.keepers(), self.events.clone());
        let fetching = perennial_base::spawn(async move {
            let deploy = courier.bring_in(job, cluster, deploy, uses_relay, keepers).await;
            events.tell(Event::BroughtIn { job, number, deploy: deploy.map(Box::new) }).await;
        });
        let (then, task) = (VecDeque::new(), AbortOnDropHandle::new(fetching));
        self.carrying.fetching.insert(job, Fetching { number, stream, deploy: command, then, _task: task });
        None
    }

    /// The files of a deployment are here, or will not come. It is carried out, and then what was ordered since.
    pub(super) fn brought_in(&mut self, job: JobId, number: u64, deploy: Result<Box<Deploy>, String>) {
        let Some(fetching) = self.carrying.fetching.remove(&job) else { return };
        if fetching.number != number {
            self.carrying.fetching.insert(job, fetching);
            return;
        }
        let Fetching { stream, deploy: Command { fence, id, .. }, then, .. } = fetching;
        match deploy {
            Ok(deploy) => {
                let command = Command { fence, id, job, action: Action::Deploy(*deploy) };
                // The leader may have changed during the download.
                if self.admit(stream, &command) {
                    self.execute(stream, command);
                }
            }
            Err(reason) => {
                warn!(%job, reason, "cannot deploy the job's tasks on this TaskManager");
                self.courier.forget_unverified_runs(job);
                self.answer(ReplyTo { stream, id }, Err(CommandError::Failed(reason)));
            }
        }
        for (stream, command) in then {
            self.command(stream, command);
        }
    }
}
