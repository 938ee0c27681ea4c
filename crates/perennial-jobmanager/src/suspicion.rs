//! Acts on the [pulses](crate::pulses) of TaskManagers while this member leads. [`perennial_coordination::suspicion`] decides.

use std::convert::Infallible;
use std::time::Duration;

use perennial_base::{OnError, TaskGroup, next_output};
use perennial_coordination::attendance::Silences;
use perennial_coordination::job::Event;
use perennial_coordination::suspicion::Suspicions;
use perennial_meta::MetaStore;
use tokio::time::Instant;

use crate::attendance::ask_voters;
use crate::leader::Leader;
use crate::masters::Mail;
use crate::pulses::{Pulses, TICK_INTERVAL};
use crate::role::{Role, RoleWatch};

/// Shortest time between two rounds of questions.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// Time that a witness has to answer, beside the round trips.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(150);

/// A lost packet delays pulses by up to so many round trips. Those between the members stand for the distances of TaskManagers.
const RETRANSMISSION_ROUND_TRIPS: u32 = 4;

struct Detector {
    pulses: Pulses,
    /// `None` if suspicion is turned off.
    suspicions: Option<Suspicions>,
    meta: MetaStore,
    started: Instant,
}

/// Runs until the group of tasks stops.
pub(crate) fn spawn(tasks: &TaskGroup, pulses: Pulses, timeout: Option<Duration>, role: RoleWatch, meta: MetaStore) {
    let mut detector = Detector { pulses, suspicions: timeout.map(Suspicions::new), meta, started: Instant::now() };
    let detecting = async move {
        let mut wait = TICK_INTERVAL;
        loop {
            let due = Instant::now() + wait;
            tokio::time::sleep_until(due).await;
            detector.pulses.tick(due, detector.round_trip() * RETRANSMISSION_ROUND_TRIPS);
            let current = role.borrow().clone();
            let next_timeout = if let Role::Leader(leader) = current { detector.check(&leader).await } else { None };
            wait = next_timeout.unwrap_or(TICK_INTERVAL).clamp(ASK_INTERVAL, TICK_INTERVAL);
        }
    };
    let token = tasks.token().clone();
    tasks.spawn("suspicion", OnError::Report, async move {
        token.run_until_cancelled(detecting).await;
        Ok::<(), Infallible>(())
    });
}

impl Detector {
    fn round_trip(&self) -> Duration {
        self.meta.members().iter().filter_map(|member| self.meta.round_trip(member.id)).max().unwrap_or_default()
    }

    /// Returns the time until the next TaskManager may be suspected.
    async fn check(&mut self, leader: &Leader) -> Option<Duration> {
        for (taskmanager, job, data_address) in self.pulses.take_departed() {
            leader.masters.mention(job, Mail::Event(Event::TaskManagerAbsent { taskmanager, data_address }));
        }
        let deadline = ANSWER_TIMEOUT + self.round_trip() * 2;
        let Self { pulses, suspicions: Some(suspicions), meta, started } = self else { return None };
        let own = pulses.silences();
        if suspicions.candidates(started.elapsed(), &own).is_empty() {
            return suspicions.next_timeout(&own);
        }
        let (mut asked, mut answers) = (ask_voters(meta, deadline), Vec::<Silences>::new());
        let voters = asked.len() + 1;
        // A member on the silent machine never answers, so each answer is evaluated as it comes.
        loop {
            let own = pulses.silences();
            let suspects = suspicions.confirm(started.elapsed(), &own, &answers, voters);
            for taskmanager in &suspects {
                let silence = own.get(taskmanager).copied().unwrap_or_default();
                leader.resources.suspect(taskmanager.clone(), silence, pulses.jobs_with_leases(taskmanager)).await;
            }
            if !suspects.is_empty() {
                return Some(ASK_INTERVAL);
            }
            let Some((_, answer)) = next_output(&mut asked).await else { return Some(ASK_INTERVAL) };
            let attendants = answer.into_iter().flat_map(|answer| answer.attendants);
            answers.push(attendants.map(|attendant| (attendant.taskmanager, attendant.pulse_silence)).collect());
        }
    }
}
