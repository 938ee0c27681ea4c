//! The log: what is written into it of a job on its way, and what follows when it is there.

use perennial_types::JobStatus;

use crate::checkpoint;

use super::{Effect, Intent, IntentKind, Job, Phase};

impl Job {
    /// Every task runs: what was waited for is over.
    pub(super) fn note_running(&mut self, out: &mut Vec<Effect>) {
        // Behind the decision to stop them it would not be true.
        let stops = self.is_stopping_for_rescale();
        if self.regions.all_running() && self.logged != JobStatus::Running && !stops {
            self.logged = JobStatus::Running;
            (self.has_run, self.is_told) = (true, true);
            self.wait = None;
            if !self.finish_rescale(out) {
                out.push(Effect::Record(Intent::Running));
            }
        }
    }

    /// Records finished executions, one batch at a time: a new leader must not look for them.
    pub(super) fn record_finished(&mut self, out: &mut Vec<Effect>) {
        if !self.recording_finished && !self.unrecorded.is_empty() {
            self.recording_finished = true;
            out.push(Effect::Record(Intent::FinishExecutions { attempts: std::mem::take(&mut self.unrecorded) }));
        }
    }

    pub(super) fn on_recorded(&mut self, kind: IntentKind, index: u64, now_ms: u64, out: &mut Vec<Effect>) {
        self.index = self.index.max(index);
        match (kind, &self.phase) {
            (IntentKind::Placement, _) => self.on_placed(out),
            (IntentKind::Deployment, _) => self.is_told = true,
            (IntentKind::StopForRescale, _) => self.on_stop_decided(now_ms, out),
            (IntentKind::Reshape, _) => self.on_reshaped(now_ms, out),
            (IntentKind::FinishExecutions, _) => self.recording_finished = false,
            (IntentKind::ReserveCheckpoint(checkpoint), _) => self.on_reserved(checkpoint, out),
            (IntentKind::CompleteCheckpoint(checkpoint), _) => {
                let previous = self.checkpoints.completed().cloned();
                self.coordinate(checkpoint::Event::Completed(checkpoint), out);
                if self.strategy.awaits_progress() && self.has_progressed_since(previous.as_deref()) {
                    self.strategy.record_progress();
                }
                self.strategy.calm_down();
                self.cancel_all_if_ending(now_ms, out);
            }
            (IntentKind::AbortCheckpoint(checkpoint), _) => {
                self.coordinate(checkpoint::Event::Aborted(checkpoint), out);
                self.cancel_all_if_ending(now_ms, out);
            }
            (IntentKind::End, Phase::Recording { outcome }) => {
                let outcome = outcome.clone();
                self.stop_executors(outcome, out);
            }
            _ => {}
        }
    }

    pub(super) fn on_not_recorded(&mut self, kind: IntentKind, reason: String, now_ms: u64, out: &mut Vec<Effect>) {
        match (kind, &self.phase) {
            (IntentKind::Placement, _) => {
                self.placing.pop_front();
                self.fail(
                    format!("the job's slot assignment was refused by the metadata store: {reason}"),
                    now_ms,
                    out,
                );
            }
            // A wish to cancel was committed first, and is on its way here.
            (IntentKind::Deployment, _) => {}
            (IntentKind::StopForRescale | IntentKind::Reshape, _) => self.drop_rescale(out),
            (IntentKind::FinishExecutions, _) => self.recording_finished = false,
            (IntentKind::ReserveCheckpoint(checkpoint), _) => {
                self.coordinate(checkpoint::Event::NotReserved(checkpoint), out);
            }
            // Not in flight, so it was aborted, or is about to end with the job.
            (IntentKind::CompleteCheckpoint(checkpoint) | IntentKind::AbortCheckpoint(checkpoint), _) => {
                self.coordinate(checkpoint::Event::Aborted(checkpoint), out);
                self.cancel_all_if_ending(now_ms, out);
            }
            // The log has another end of this job, or has forgotten it: either way it is over.
            (IntentKind::End, Phase::Recording { outcome }) => {
                let outcome = outcome.clone();
                self.stop_executors(outcome, out);
            }
            _ => {}
        }
    }
}
