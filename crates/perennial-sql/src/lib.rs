//! Runs SQL as jobs of the DataStream API. Internal to the `perennial` binary: not a stable API.

pub mod connect;
mod definition;
pub mod formats;
mod graph;
pub mod job;
mod local;
mod operators;
pub mod options;
pub mod print;
mod script;
pub mod verify;

pub use connect::{is_bounded, warnings};
pub use local::{QueryResult, run_local, run_script};
pub use script::{Error, describe_connector, execute, read_script};
