//! Decisions of the control plane: which slots a job gets, what runs where, what to do when something ends or is lost.
//!
//! Everything here is a value with one way in and one way out: an event is applied, effects come back for somebody else
//! to perform. Nothing here sleeps, reads a clock, opens a socket or knows who else exists: there is no tokio, no
//! randomness and no I/O in this crate, so every decision can be tested by a list of events.
//!
//! Start with [`job::Job`] (the core of a JobMaster), then [`execution_graph`] (what it knows of its tasks), [`region`] and
//! [`restart_strategy`] (what restarts together, and when), [`checkpoint`] (from what) and [`slot`] (how tasks share slots
//! and jobs share TaskManagers). Beside them stands the [`failure_detector`], which decides what follows when a
//! TaskManager is silent. [`provisioning`] decides how many TaskManagers should run.
//! [`lease`] decides when a sink may write, and [`replication_slots`] which job may read a slot of PostgreSQL.
//! [`conflicts`] decides whether a new job would repeat or skip the output of another.

pub mod checkpoint;
pub mod conflicts;
pub mod deployment;
pub mod execution_graph;
pub mod failure_detector;
pub mod job;
pub mod lease;
pub mod provisioning;
pub mod region;
pub mod replication_slots;
pub mod restart_strategy;
pub mod slot;
mod validate;

pub use validate::{GraphError, TASKS_MAX, validate};
