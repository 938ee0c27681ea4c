//! From SQL text to a plan, without I/O: parse, bind, plan. Internal to the `perennial` binary: not a stable API.

mod bind;
pub mod calls;
mod catalog;
mod error;
mod location;
mod logical;
mod parse;
pub mod pattern;
pub mod physical;
mod plan;
pub mod rejects;
pub mod script;
pub mod secrets;
pub mod session;
pub mod table;
pub mod updates;

pub use bind::{AGGREGATES, is_reserved_function_name};
pub use error::{Span, SqlError};
pub use session::options::SESSION_OPTIONS;
pub use session::{Action, Job, Session};
