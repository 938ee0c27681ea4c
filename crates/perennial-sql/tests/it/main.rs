//! Scripts that run in this process.

#![expect(clippy::unwrap_used, reason = "a test fails where it stands")]

mod batch_mode;
mod batches;
mod cases;
mod connectors;
mod deferred_errors;
mod differential;
mod formats;
mod functions;
mod queries;
mod reference;
mod restarts;
mod restore;
mod signatures;
mod stateless;
mod temporal_join;
