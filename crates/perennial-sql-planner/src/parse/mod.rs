//! From text to syntax trees. `sqlparser` parses queries and expressions; Flink's own statements are parsed here.

pub(crate) mod alter;
mod cursor;
pub(crate) mod dialect;
pub(crate) mod query;
pub(crate) mod statement;
pub(crate) mod stored;
pub(crate) mod table;
