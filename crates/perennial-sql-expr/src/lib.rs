//! Types, rows, expressions and scalar functions of SQL. Internal to the `perennial` binary: not a stable API.

mod calendar;
mod coercion;
mod context;
mod convert;
pub mod decimal;
mod display;
mod encoding;
mod error;
mod evaluator;
mod expr;
pub mod functions;
mod key;
pub mod overflow;
mod pattern;
mod row;
pub mod text;
mod types;
mod value;
mod zone;

pub use context::{EvalContext, INTEGER_OVERFLOW};
pub use error::{EvalError, TypeError};
pub use evaluator::{Evaluator, Scope};
pub use expr::{Expr, ExprKind};
pub use key::{RowKey, SortField, SortKey};
pub use pattern::regex::parse as java_regex;
pub use row::{Row, RowKind};
pub use types::{DataType, Field};
pub use value::{Timestamp, Value};
pub use zone::Zone;
