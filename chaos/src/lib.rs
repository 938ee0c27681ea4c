//! `perennial chaos`: breaks a cluster under a job, and judges what the job has noticed.
//!
//! ```text
//! scenario ─> play ──> backend: processes, or a driver for containers and for a cluster that runs
//!              │
//!              ├── store    the job's input and output ──┐
//!              ├── watch    leaders and the job ─────────┼─> evidence on disk ─> check ─> report
//!              └── clients  submit, read and cancel ─────┘
//! ```
//! Playing only writes evidence. Checks are pure functions of it, so a stored run can be judged again.

// Replaces the standard macro, so that every message is escaped and masked.
#[macro_use(eprintln)]
extern crate perennial_types;

mod backend;
mod check;
mod clients;
mod command;
mod conclusion;
mod console;
mod doctor;
mod evidence;
mod explore;
mod flags;
mod job;
mod journal;
mod parts;
mod play;
mod random;
mod report;
mod runner;
mod scenario;
mod shell;
mod sql;
mod store;
mod user_options;
mod watch;
mod wording;

pub use command::run;
pub use console::{is_interrupted, listen};
pub use random::{Random, fresh_seed};
pub use sql::{PlanScript, SinkCopies, SqlScript};
