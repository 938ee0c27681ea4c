//! Drives the failure detector: ticks it on every member, and on the leader polls the other voters about silent TaskManagers.

use std::time::Duration;

use perennial_base::{boxed, next_output};
use perennial_coordination::failure_detector::{Event, FailureDetector, Silences, TICK_INTERVAL};
use perennial_coordination::job;
use perennial_meta::{Lateness, MetaStore};
use perennial_rpc::attendance::Attendant;
use perennial_types::JobManagerId;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, info};

use crate::failure_detector::{FailureDetectorHandle, member_status};
use crate::job_master::masters::{Mail, Masters};
use crate::resource_manager::ResourceManagerHandle;
use crate::role::{Role, RoleWatch};

/// Shortest time between two polls about pulses.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time that a voter has to answer such a poll, beside the round trips.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(150);

/// A lost packet delays pulses by up to so many round trips. Those between the members stand for the distances of TaskManagers.
const RETRANSMISSION_ROUND_TRIPS: u32 = 4;

pub(crate) struct FailureMonitor {
    pub(crate) detector: FailureDetectorHandle,
    pub(crate) role: RoleWatch,
    pub(crate) meta: MetaStore,
}

impl FailureMonitor {
    /// Never returns.
    pub(crate) async fn run(self) {
        tokio::join!(self.monitor_pulses(), self.monitor_heartbeats());
    }

    async fn monitor_pulses(&self) {
        let (mut lateness, mut wait) = (Lateness::new(Instant::now()), TICK_INTERVAL);
        loop {
            let due = Instant::now() + wait;
            tokio::time::sleep_until(due).await;
            self.detector.apply(tick(&mut lateness, due, self.round_trip()));
            let role = self.role.borrow().clone();
            let next = match role {
                Role::Leader(leader) => self.check_pulses(&leader.masters, &leader.taskmanagers.resources).await,
                Role::Standby(_) => None,
            };
            wait = next.unwrap_or(TICK_INTERVAL).clamp(POLL_INTERVAL, TICK_INTERVAL);
        }
    }

    /// Returns the time until the next TaskManager may be suspected.
    async fn check_pulses(&self, masters: &Masters, resources: &ResourceManagerHandle) -> Option<Duration> {
        for (taskmanager, job, data_address) in self.detector.with(|detector, _| detector.take_departed()) {
            masters.mention(job, Mail::Event(job::Event::TaskManagerAbsent { taskmanager, data_address }));
        }
        if self.detector.with(FailureDetector::suspicion_candidates).is_empty() {
            return self.detector.with(|detector, now| detector.time_to_suspicion(now));
        }
        let mut poll = self.poll_voters(ANSWER_TIMEOUT + self.round_trip() * 2, |heard| heard.pulse_silence);
        let (voters, mut answers) = (poll.len() + 1, Vec::new());
        // A member on the silent machine never answers, so each answer is evaluated as it comes.
        loop {
            let suspects = self.detector.with(|detector, now| detector.confirm_suspects(now, &answers, voters));
            for (taskmanager, silence) in &suspects {
                let jobs_with_leases = self.detector.with(|detector, _| detector.jobs_with_leases(taskmanager));
                resources.suspect(taskmanager.clone(), *silence, jobs_with_leases).await;
            }
            if !suspects.is_empty() {
                return Some(POLL_INTERVAL);
            }
            let Some((_, answer)) = next_output(&mut poll).await else { return Some(POLL_INTERVAL) };
            answers.push(answer);
        }
    }

    async fn monitor_heartbeats(&self) {
        let interval = self.detector.with(|detector, _| detector.transfer_poll_interval());
        loop {
            tokio::time::sleep(interval).await;
            if self.is_leader() && self.detector.with(|detector, now| detector.should_poll_for_transfer(now)) {
                self.transfer_if_a_peer_hears_more(interval).await;
            }
        }
    }

    async fn transfer_if_a_peer_hears_more(&self, deadline: Duration) {
        let (mut poll, mut others) = (self.poll_voters(deadline, |heard| heard.silence), Vec::new());
        while let Some(answer) = next_output(&mut poll).await {
            others.push(answer);
        }
        if !self.is_leader() {
            return;
        }
        let own = self.detector.with(|detector, now| detector.leader_silences(now));
        debug!(?own, ?others, "TaskManagers are silent, the others were asked");
        let Some(next) = self.detector.with(|detector, now| detector.choose_successor(now, &others)) else { return };
        info!(to = %next, ?own, ?others, "handing over the leadership to a JobManager that hears more TaskManagers");
        if let Err(error) = self.meta.transfer_leader(Some(&next.0.to_string())).await {
            info!(%error, "the leadership stays here");
            self.detector.apply(Event::TransferFailed);
        }
    }

    /// Asks each other voter for one kind of silence. A voter that does not answer within `deadline` reports no TaskManager.
    fn poll_voters(&self, deadline: Duration, kind: fn(&Attendant) -> Duration) -> JoinSet<(JobManagerId, Silences)> {
        let mut poll = JoinSet::new();
        for member in self.meta.members().into_iter().filter(|member| member.voter && member.id != self.meta.this()) {
            let cluster = self.meta.cluster();
            poll.spawn(boxed(async move {
                let status = member_status(&member.address, deadline).await;
                let status = status.inspect_err(|error| debug!(jobmanager = %member.id, error, "poll not answered"));
                // TaskManagers also send heartbeats to a process of another cluster that has a voter's address.
                let status = status.ok().filter(|status| status.cluster.is_none() || status.cluster == cluster);
                let heard = status.iter().flat_map(|status| &status.attendants);
                (member.id, heard.map(|heard| (heard.taskmanager.clone(), kind(heard))).collect())
            }));
        }
        poll
    }

    fn is_leader(&self) -> bool {
        matches!(*self.role.borrow(), Role::Leader(_))
    }

    fn round_trip(&self) -> Duration {
        self.meta.members().iter().filter_map(|member| self.meta.round_trip(member.id)).max().unwrap_or_default()
    }
}

/// The tick of a timer that was `due`, and has just fired.
fn tick(lateness: &mut Lateness, due: Instant, round_trip: Duration) -> Event {
    lateness.note(due, Instant::now());
    Event::Tick { tolerance: lateness.wait().max(round_trip * RETRANSMISSION_ROUND_TRIPS) }
}

#[cfg(test)]
mod tests {
    use perennial_types::TaskManagerId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_member_that_was_paused_or_is_late_is_no_witness() {
        let detector = FailureDetectorHandle::new(Duration::from_secs(5), None);
        let from = TaskManagerId("tm".to_owned());
        let pulse = Event::Pulse { from, stream: 1, executors: None, jobs_with_leases: Vec::new() };
        let mut lateness = Lateness::new(Instant::now());
        // Lets so many ticks pass, each so many ms late, and returns the silence in ms.
        let mut silence_after = async |ticks: u32, late_ms: u64| {
            for _ in 0..ticks {
                let due = Instant::now() + TICK_INTERVAL;
                tokio::time::advance(TICK_INTERVAL + Duration::from_millis(late_ms)).await;
                detector.apply(tick(&mut lateness, due, Duration::ZERO));
            }
            detector.with(|detector, now| detector.pulse_silences(now)).values().sum::<Duration>().as_millis()
        };
        detector.apply(pulse.clone());
        assert_eq!(silence_after(4, 0).await, 400);
        detector.apply(pulse.clone());
        assert_eq!(silence_after(1, 3000).await, 200, "the pause does not count");
        detector.apply(pulse);
        assert_eq!(silence_after(4, 80).await, 0, "720 ms are less than ten times its lateness");
        assert_eq!(silence_after(1, 80).await, 900);
    }

    #[test]
    fn ticks_are_as_frequent_as_pulses() {
        assert_eq!(TICK_INTERVAL, perennial_rpc::taskmanager::PULSE_INTERVAL);
    }
}
