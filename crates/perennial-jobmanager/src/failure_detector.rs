//! Owns the [`FailureDetector`] of this process and its clock, and shares its observations with the other JobManagers.

pub(crate) mod probe;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use perennial_coordination::failure_detector::{Event, FailureDetector};
use perennial_meta::{COMMANDS_READ, MetaStore};
use perennial_rpc::attendance::{AttendanceClient, AttendanceGateway, Attendant, Attending};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::transport;
use perennial_types::TaskManagerId;
use tokio::time::Instant;

/// Reaches the detector, which outlives leaderships. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct FailureDetectorHandle {
    detector: Arc<Mutex<FailureDetector>>,
    started: Instant,
}

impl FailureDetectorHandle {
    pub(crate) fn new(heartbeat_timeout: Duration, suspicion_timeout: Option<Duration>) -> Self {
        let detector = FailureDetector::new(heartbeat_timeout, suspicion_timeout);
        Self { detector: Arc::new(Mutex::new(detector)), started: Instant::now() }
    }

    /// Calls the detector with the current time. The clock is read under the lock, so the detector never sees it go back.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut FailureDetector, Duration) -> T) -> T {
        let mut detector = self.detector.lock().unwrap_or_else(PoisonError::into_inner);
        call(&mut detector, self.started.elapsed())
    }

    pub(crate) fn apply(&self, event: Event) {
        self.with(|detector, now| detector.apply(now, event));
    }

    /// The time since the last message of a registered TaskManager.
    pub(crate) fn silence(&self, taskmanager: &TaskManagerId) -> Option<Duration> {
        self.with(|detector, now| detector.session_silence(now, taskmanager))
    }

    pub(crate) fn next_check(&self) -> Instant {
        self.started + self.with(|detector, _| detector.next_check())
    }
}

/// Answers [`member_status`].
pub(crate) struct StatusService {
    pub(crate) detector: FailureDetectorHandle,
    pub(crate) meta: MetaStore,
}

#[async_trait]
impl AttendanceGateway for StatusService {
    async fn attending(&self) -> Result<Attending, Unavailable> {
        let pulses = self.detector.with(|detector, now| detector.pulse_silences(now));
        let heartbeats = self.detector.with(|detector, now| detector.heartbeat_silences(now));
        let attendants = heartbeats.into_iter().map(|(taskmanager, silence)| {
            let pulse_silence = pulses.get(&taskmanager).copied().unwrap_or_default();
            Attendant { taskmanager, silence, pulse_silence }
        });
        let cluster =
            self.meta.state().cluster_id().map_err(|error| Unavailable::Store { reason: error.to_string() })?;
        Ok(Attending { attendants: attendants.collect(), cluster, commands_read: COMMANDS_READ })
    }
}

/// What the JobManager at an address reports about itself and its TaskManagers within `deadline`.
pub(crate) async fn member_status(address: &str, deadline: Duration) -> Result<Attending, String> {
    let channel = transport::member(address).map_err(|error| error.to_string())?;
    AttendanceClient::new(channel, address, deadline).attending().await.map_err(|error| error.to_string())
}
