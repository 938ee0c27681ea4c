//! Scripts that run in this process.

#![expect(clippy::unwrap_used, reason = "a test fails where it stands")]

mod batches;
mod cases;
mod connectors;
mod differential;
mod formats;
mod functions;
mod queries;
mod reference;
mod restore;
mod signatures;
mod stateless;
