//! Columns whose values Debezium does not know: long ones in PostgreSQL that an update has left alone.

use std::any::type_name;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use serde::de::DeserializeOwned;

use crate::value::Value;

static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(UnavailableValue::PLACEHOLDER));

/// A change lacks the value of a column that the job reads.
#[derive(Debug, thiserror::Error)]
#[error(
    "the change has `{}` in place of a long value that the update did not change; to make PostgreSQL include such values, run \
     `ALTER TABLE … REPLICA IDENTITY FULL`",
    Self::PLACEHOLDER
)]
pub struct UnavailableValue;

impl UnavailableValue {
    /// What Debezium writes instead, as text or as bytes.
    pub const PLACEHOLDER: &str = "__debezium_unavailable_value";

    /// Whether a message is a change that needs the [`check`](Self::check).
    pub(crate) fn may_be_in<T>(message: &[u8]) -> bool {
        type_name::<T>().starts_with(concat!(env!("CARGO_CRATE_NAME"), "::debezium::Debezium<"))
            && FINDER.find(message).is_some()
    }

    /// serde does not tell which columns a type reads, so the change is read with a misfit in place of each placeholder.
    pub(crate) fn check<T: DeserializeOwned>(mut change: Value<'_>) -> Result<(), Self> {
        if spoil(&mut change) && change.read_or_retry::<T>().is_err() { Err(Self) } else { Ok(()) }
    }
}

/// Returns whether there was a placeholder.
fn spoil(value: &mut Value<'_>) -> bool {
    *value = match value {
        Value::Text(text) if text == UnavailableValue::PLACEHOLDER => Value::Bytes(vec![0xff]),
        Value::Bytes(bytes) if bytes == UnavailableValue::PLACEHOLDER.as_bytes() => Value::Fields(Vec::new()),
        Value::Branch { value, .. } => return spoil(value),
        Value::List(items) => return items.iter_mut().map(spoil).filter(|found| *found).count() > 0,
        Value::Fields(fields) => return fields.iter_mut().map(|(_, it)| spoil(it)).filter(|found| *found).count() > 0,
        _ => return false,
    };
    true
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use crate::{Debezium, DeserializationSchema, Json};

    #[test]
    fn a_placeholder_is_a_bad_record_only_in_a_column_that_is_read() {
        #[derive(Deserialize)]
        struct Key {
            id: u32,
        }
        let message = br#"{"op":"u","after":{"id":1,"note":"__debezium_unavailable_value"}}"#;
        let whole = Json::<Debezium<BTreeMap<String, String>>>::new().deserialize(message, &mut Vec::new());
        assert!(whole.unwrap_err().to_string().contains("REPLICA IDENTITY FULL"));
        let mut keys = Vec::new();
        Json::<Debezium<Key>>::new().deserialize(message, &mut keys).unwrap();
        assert_eq!(keys[0].after.as_ref().unwrap().id, 1);
        Json::<serde_json::Value>::new().deserialize(message, &mut Vec::new()).unwrap();
    }
}
