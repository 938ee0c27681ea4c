//! Columns whose values Debezium does not know: long ones in PostgreSQL that an update has left alone.

use std::any::type_name;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use memchr::memmem::Finder;

/// Finds what stands in their place.
static UNAVAILABLE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("__debezium_unavailable_value"));

static IS_TOLD: AtomicBool = AtomicBool::new(false);

/// Warns once if a message is a change with such a column.
pub(crate) fn look_for_unavailable<T>(message: &[u8]) {
    if !IS_TOLD.load(Ordering::Relaxed) && has_unavailable::<T>(message) && !IS_TOLD.swap(true, Ordering::Relaxed) {
        tracing::warn!(
            "a changed row has `__debezium_unavailable_value` in place of a long value that the update did not \
             change; to make PostgreSQL include such values, run `ALTER TABLE … REPLICA IDENTITY FULL`"
        );
    }
}

fn has_unavailable<T>(message: &[u8]) -> bool {
    type_name::<T>().starts_with(concat!(env!("CARGO_CRATE_NAME"), "::debezium::Debezium<"))
        && UNAVAILABLE.find(message).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Debezium;

    #[test]
    fn only_changes_are_looked_at() {
        let message = br#"{"op":"u","after":{"note":"__debezium_unavailable_value"}}"#;
        assert!(has_unavailable::<Debezium<String>>(message));
        assert!(!has_unavailable::<Debezium<String>>(b"{}") && !has_unavailable::<String>(message));
    }
}
