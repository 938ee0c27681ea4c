//! Runs SQL as jobs of the DataStream API.
//!
//! [`SqlProgram`] and the items of [`functions`] are stable. All else is internal to the `perennial` binary.

// Replaces the standard macro, so that every message is escaped and masked.
#[macro_use(eprintln)]
extern crate perennial_types;

pub mod connect;
mod declaration;
mod definition;
pub mod formats;
pub mod functions;
pub mod gateway;
mod graph;
pub mod job;
mod local;
mod operators;
pub mod options;
pub mod print;
mod program;
mod query_time;
mod rejects;
mod script;
pub mod verify;

pub use connect::{interval_warnings, is_bounded, warnings};
pub use local::{QueryResult, run_local, run_script};
pub use program::SqlProgram;
pub use script::{Error, describe_connector, execute, read_script};
