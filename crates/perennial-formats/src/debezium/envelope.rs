//! The two forms of a message: the change alone, or beside its schema.

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::{Debezium, DebeziumOp, DebeziumSource};

/// What follows the error for an old row that is not there, or not whole.
const KEPT: &str = "does the database keep old rows, as PostgreSQL does with `REPLICA IDENTITY FULL`?";

/// Fields of either form.
#[derive(Deserialize)]
pub(super) struct Message<T> {
    /// The change, if its schema is in the message too.
    payload: Option<Change<T>>,
    #[serde(default = "Option::default", deserialize_with = "old_row")]
    before: Option<T>,
    after: Option<T>,
    op: Option<DebeziumOp>,
    source: Option<DebeziumSource>,
    ts_ms: Option<i64>,
}

#[derive(Deserialize)]
struct Change<T> {
    #[serde(default = "Option::default", deserialize_with = "old_row")]
    before: Option<T>,
    after: Option<T>,
    op: DebeziumOp,
    source: Option<DebeziumSource>,
    ts_ms: Option<i64>,
}

/// Reads the row before a change. PostgreSQL usually keeps its key alone, and Debezium then leaves out the other columns or has them as null.
fn old_row<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    Option::deserialize(deserializer).map_err(|error| D::Error::custom(format_args!("{error}; {KEPT}")))
}

impl<T> TryFrom<Message<T>> for Debezium<T> {
    type Error = String;

    fn try_from(message: Message<T>) -> Result<Self, Self::Error> {
        let Message { payload, before, after, op, source, ts_ms } = message;
        let change = match (payload, op) {
            (Some(change), _) => change,
            (None, Some(op)) => Change { before, after, op, source, ts_ms },
            (None, None) => {
                return Err("the message is not a Debezium change event: it has neither `op` nor `payload`".to_owned());
            }
        };
        let Change { before, after, op, source, ts_ms } = change;
        let is_whole = match op {
            DebeziumOp::Read | DebeziumOp::Create | DebeziumOp::Update => after.is_some(),
            DebeziumOp::Delete => before.is_some(),
            DebeziumOp::Truncate => true,
        };
        if !is_whole {
            return Err(format!("the Debezium change event has no row in `before` or `after`; {KEPT}"));
        }
        Ok(Self { before, after, op, source: source.unwrap_or_default(), ts_ms })
    }
}
