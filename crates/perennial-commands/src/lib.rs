//! The command line of `perennial`, the commands that ask a cluster, and the demonstration.
//!
//! The processes of a cluster are in the crate `perennial-cli`, so that a change to them does not compile the commands
//! again.

// Replaces the standard macro, so that every message is escaped and masked.
#[macro_use(eprintln)]
extern crate perennial_types;

pub mod args;
pub mod bind;
mod command;
pub mod demo;
mod failure;
mod job_name;
mod not_an_artifact;
pub mod output;
pub mod settings;
mod words;

pub use command::{Jars, StopSignals, client, restore_settings, run, sql};
pub use failure::{Exit, Failure};
