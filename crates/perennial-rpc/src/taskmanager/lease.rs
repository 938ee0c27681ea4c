//! Leases of sinks. A TaskManager only forwards these messages between an executor and the leader.
//!
//! Requests travel as a field of a progress message and grants as a field of a heartbeat, so that an older process skips them.

use std::time::Duration;

use perennial_types::{ExecutionAttemptId, JobId};

use super::wire::{all, each, raw};
use crate::wire::{WireError, id, pb};

/// Asks the leader to confirm that attempts of one executor have not been replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The executor's job.
    pub job: JobId,
    /// The time on the executor's clock. A lease counts from here, so a delayed grant cannot extend it.
    pub sent: Duration,
    /// The attempts that have sinks.
    pub attempts: Vec<ExecutionAttemptId>,
    /// The attempts with an exclusive lease. The executor's other exclusive leases are released.
    pub exclusive: Vec<ExecutionAttemptId>,
}

/// Answers a [`LeaseRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The executor's job.
    pub job: JobId,
    /// As in the request.
    pub sent: Duration,
    /// The attempts that have not been replaced.
    pub attempts: Vec<ExecutionAttemptId>,
    /// The time until a new exclusive lease begins.
    pub delay: Duration,
}

impl From<LeaseRequest> for pb::LeaseRequest {
    fn from(LeaseRequest { job, sent, attempts, exclusive }: LeaseRequest) -> Self {
        Self {
            job: raw(job.as_bytes()),
            sent_ns: sent.as_nanos() as u64,
            attempts: all(attempts),
            exclusive: all(exclusive),
        }
    }
}

impl TryFrom<pb::LeaseRequest> for LeaseRequest {
    type Error = WireError;

    fn try_from(wire: pb::LeaseRequest) -> Result<Self, WireError> {
        Ok(Self {
            job: id(&wire.job, "lease.job")?,
            sent: Duration::from_nanos(wire.sent_ns),
            attempts: each(wire.attempts)?,
            exclusive: each(wire.exclusive)?,
        })
    }
}

impl From<LeaseGrant> for pb::LeaseGrant {
    fn from(LeaseGrant { job, sent, attempts, delay }: LeaseGrant) -> Self {
        Self {
            job: raw(job.as_bytes()),
            sent_ns: sent.as_nanos() as u64,
            attempts: all(attempts),
            delay_ns: delay.as_nanos() as u64,
        }
    }
}

impl TryFrom<pb::LeaseGrant> for LeaseGrant {
    type Error = WireError;

    fn try_from(wire: pb::LeaseGrant) -> Result<Self, WireError> {
        Ok(Self {
            job: id(&wire.job, "lease.job")?,
            sent: Duration::from_nanos(wire.sent_ns),
            attempts: each(wire.attempts)?,
            delay: Duration::from_nanos(wire.delay_ns),
        })
    }
}
