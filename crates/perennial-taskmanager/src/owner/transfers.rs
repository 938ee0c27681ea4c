//! Holds back a snapshot's report until its files are uploaded, and a deployment until its files are downloaded.

use std::collections::{BTreeMap, BTreeSet};

use perennial_rpc::taskmanager::{
    Action, CheckpointReport, Command, CommandError, Deploy, ExecutionReport, NotifyCheckpoint, StreamId,
    TriggerCheckpoint,
};
use perennial_types::{ByteSize, CheckpointId, ExecutionAttemptId, ExecutionState, JobId, Location};
use tokio::task;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::commands::ReplyTo;
use super::executors::Stage;
use super::{Event, Owner};
use crate::executor::Order;
use crate::transfer::{DownloadError, Relay, migrate, needs_download};

/// Commands that wait for one deployment. A leader sends a handful.
const QUEUED_MAX: usize = 256;

/// With so many bytes left to upload, a checkpoint may have been aborted for its size.
const LARGE_UPLOAD_BYTES: u64 = 1 << 20;

/// The transfers in progress, and what waits for them.
#[derive(Default)]
pub(super) struct Pending {
    uploads: BTreeMap<(JobId, ExecutionAttemptId, CheckpointId), AbortOnDropHandle<()>>,
    /// Executions that finished during an upload. They are reported later, because the leader then expects no snapshot.
    finished: Vec<ExecutionReport>,
    downloads: BTreeMap<JobId, Download>,
}

/// A deployment that waits for its files.
struct Download {
    task: AbortOnDropHandle<()>,
    stream: StreamId,
    command: Command,
    /// The job's later commands.
    queued: Vec<(StreamId, Command)>,
}

impl Download {
    fn is_cancelled_by(&self, action: &Action) -> bool {
        match (action, &self.command.action) {
            (Action::StopExecutor, _) => true,
            (Action::Cancel { attempts }, Action::Deploy(deploy)) => {
                deploy.tasks.iter().all(|task| attempts.contains(&task.attempt))
            }
            _ => false,
        }
    }
}

impl Owner {
    /// All JobManagers, in the order in which transfers try them. The leader comes after its followers, because its disk is for the
    /// log. A member that knows no leader is probably partitioned from the others, and comes later still.
    pub(super) fn jobmanagers(&self) -> Vec<String> {
        let leader = self.registrar.leader().map(|(stream, _)| stream);
        let mut peers = Vec::from_iter(&self.peers);
        peers.sort_by_key(|&(id, peer)| (!peer.knows_leader, Some(*id) == leader, &peer.stream.address));
        let connected = Vec::from_iter(peers.into_iter().map(|(_, peer)| &peer.stream.address));
        let others = self.dialled.iter().filter(|address| !connected.contains(address));
        connected.iter().copied().chain(others).cloned().collect()
    }

    pub(super) fn update_jobmanagers(&self) {
        self.transfer.set_jobmanagers(self.registrar.cluster(), self.jobmanagers());
    }

    pub(super) fn start_relay(&mut self) {
        match Relay::bind(self.dir.relay()) {
            Ok(relay) => {
                self.has_relay = true;
                self.tasks.spawn_until_stopped("relay", relay.serve(self.transfer.clone()));
            }
            Err(error) => warn!(%error, "cannot start downloading state in the background (lazy restore), so tasks \
                start only after all their state is downloaded"),
        }
    }

    /// Redirects a checkpoint for the cluster's store to a local directory.
    pub(super) fn stage_checkpoint(&self, job: JobId, trigger: &mut TriggerCheckpoint) -> Result<(), CommandError> {
        if !Location::new(&trigger.directory).is_cluster() {
            return Ok(());
        }
        let failed = |reason| CommandError::Failed(format!("cannot create a local checkpoint directory: {reason}"));
        let cluster = self.registrar.cluster().ok_or_else(|| failed("the cluster id is not known yet".to_owned()))?;
        let transfer = self.transfer.job(job);
        let directory = transfer.create_checkpoint_dir(cluster, trigger.checkpoint);
        trigger.directory = directory.map_err(|error| failed(error.to_string()))?;
        if trigger.pack_files {
            transfer.state().batches.begin(trigger.checkpoint, &self.ledger.running(job));
        }
        Ok(())
    }

    /// Forwards a task's report to the leader, after uploading its files if it has any.
    pub(super) fn upload_and_forward(&mut self, report: CheckpointReport) {
        let transfer = self.transfer.job(report.job);
        if !transfer.needs_upload(&report) {
            return self.pass_on(report);
        }
        let key = (report.job, report.attempt, report.checkpoint);
        // An executor repeats the reports that no leader has settled.
        if !self.pending.uploads.contains_key(&key) && !self.ledger.has_heard(&report) {
            self.update_jobmanagers();
            let events = self.events.clone();
            let upload = async move { events.tell(Event::Uploaded(transfer.upload(report).await)).await };
            self.pending.uploads.insert(key, AbortOnDropHandle::new(perennial_base::spawn(upload)));
        }
    }

    /// Forwards the task's report to the leader, once its upload has succeeded or failed.
    pub(super) fn on_upload_finished(&mut self, report: CheckpointReport) {
        // The checkpoint may have been settled meanwhile.
        if self.pending.uploads.remove(&(report.job, report.attempt, report.checkpoint)).is_some() {
            if !self.kill_if_damaged(report.job) {
                self.pass_on(report);
            }
            self.release_finished();
        }
    }

    /// Kills an executor whose state on disk is damaged, so that its tasks restart from the last checkpoint. Declining would not do:
    /// a job that tolerates failed checkpoints would keep running without any.
    fn kill_if_damaged(&mut self, job: JobId) -> bool {
        let damage = self.transfer.job(job).state().damage.take();
        let Some((damage, executor)) = damage.zip(self.executors.get(&job)) else { return false };
        executor.handle.order(Order::Kill { cause: format!("killed, because {damage}") })
    }

    /// Reports an execution's new state, but that it has finished only after its uploads.
    pub(super) fn report_after_uploads(&mut self, report: ExecutionReport) {
        let is_own = |(job, attempt, _): &(_, _, _)| *job == report.job && *attempt == report.attempt;
        if report.state == ExecutionState::Finished && self.pending.uploads.keys().any(is_own) {
            self.pending.finished.push(report);
        } else {
            self.changed(report);
        }
    }

    fn release_finished(&mut self) {
        for report in std::mem::take(&mut self.pending.finished) {
            self.report_after_uploads(report);
        }
    }

    /// Cancels the uploads of checkpoints that have completed or were aborted, and deletes the files that are obsolete.
    pub(super) fn settle_uploads(&mut self, job: JobId, notice: &NotifyCheckpoint) {
        let transfer = self.transfer.job(job);
        let is_settled = |(of, _, checkpoint): &(JobId, _, _)| *of == job && notice.settles(*checkpoint);
        let settled = self.pending.uploads.keys().filter(|key| is_settled(key)).map(|(.., checkpoint)| *checkpoint);
        for checkpoint in BTreeSet::from_iter(settled) {
            let left = transfer.uploading_bytes(checkpoint);
            if left >= LARGE_UPLOAD_BYTES {
                warn!(
                    %job, %checkpoint, left = %ByteSize(left),
                    "a checkpoint was aborted before its files were uploaded to the JobManagers; if it timed out, \
                     raise execution.checkpointing.timeout or set execution.checkpointing.dir to a bucket"
                );
            }
        }
        self.pending.uploads.retain(|key, _| !is_settled(key));
        transfer.state().batches.settle(notice);
        if let Some(newest) = notice.completed {
            transfer.on_checkpoint_completed(newest);
        }
        self.release_finished();
    }

    /// The executor of a job has ended.
    pub(super) fn cancel_uploads(&mut self, job: JobId) {
        self.pending.uploads.retain(|(of, ..), _| *of != job);
        self.pending.finished.retain(|report| report.job != job);
    }

    /// Executes an admitted command, after the download that it or an earlier deployment of its job needs.
    pub(super) fn execute_after_download(&mut self, stream: StreamId, command: Command) {
        let job = command.job;
        if let Some(download) = self.pending.downloads.get_mut(&job) {
            if download.queued.len() >= QUEUED_MAX {
                let full = "too many commands from the JobManager are waiting for the download of the job's state";
                return self.answer(ReplyTo { stream, id: command.id }, Err(CommandError::Failed(full.to_owned())));
            }
            let cancelled = download.is_cancelled_by(&command.action).then(|| download.task.abort_handle().id());
            download.queued.push((stream, command));
            if let Some(task) = cancelled {
                self.on_download_finished(job, task, Err(DownloadError::Cancelled));
            }
            return;
        }
        let executor = self.executors.get(&job).filter(|executor| matches!(executor.stage, Stage::Ready));
        if let (Action::Deploy(deploy), Some(executor), Some(cluster)) =
            (&command.action, executor, self.registrar.cluster())
            && (needs_download(deploy) || migrate::may_be_unshared(deploy))
        {
            self.update_jobmanagers();
            let transfer = self.transfer.job(job);
            let mut deploy = deploy.clone();
            let spec = self.files(job).spec();
            let uses_relay = self.has_relay && executor.uses_relay;
            let events = self.events.clone();
            let task = AbortOnDropHandle::new(perennial_base::spawn(async move {
                let deploy = if needs_download(&deploy) {
                    transfer.download(cluster, deploy, uses_relay).await.map(Box::new)
                } else {
                    // The tasks report the files that are still missing.
                    if let Err(error) = transfer.download_unshared(&spec, &mut deploy).await {
                        warn!(%job, %error, "cannot download a state file that this machine lacks from the JobManager");
                    }
                    Ok(Box::new(deploy))
                };
                events.tell(Event::Downloaded { job, task: task::id(), deploy }).await;
            }));
            self.pending.downloads.insert(job, Download { task, stream, command, queued: Vec::new() });
        } else {
            self.execute(stream, command);
        }
    }

    /// Executes or fails a deployment whose download has ended, and then the commands that were queued behind it.
    pub(super) fn on_download_finished(
        &mut self,
        job: JobId,
        task: task::Id,
        deploy: Result<Box<Deploy>, DownloadError>,
    ) {
        // The event may come from a download that was cancelled.
        let is_current = |_: &JobId, download: &mut Download| download.task.abort_handle().id() == task;
        let Some((_, download)) = self.pending.downloads.extract_if(job..=job, is_current).next() else { return };
        let Download { stream, mut command, queued, .. } = download;
        match deploy {
            Ok(deploy) => {
                command.action = Action::Deploy(*deploy);
                // The leader may have changed during the download.
                if self.admit(stream, &command) {
                    self.execute(stream, command);
                }
            }
            Err(error) => {
                warn!(%job, reason = %error, "cannot deploy the job's tasks on this TaskManager");
                self.transfer.job(job).evict_unverified();
                self.answer(ReplyTo { stream, id: command.id }, Err(CommandError::Failed(error.to_string())));
            }
        }
        for (stream, command) in queued {
            self.command(stream, command);
        }
    }
}
