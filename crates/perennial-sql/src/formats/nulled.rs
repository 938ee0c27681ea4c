//! Counts and logs the fields that `ignore-parse-errors` reads as null.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use perennial_sql_expr::Value;

use super::error::RowError;

/// The count of one table in this process. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct NulledFields(Arc<Counts>);

#[derive(Default)]
struct Counts {
    table: String,
    total: AtomicU64,
    unreported: AtomicU64,
}

impl NulledFields {
    pub(crate) fn new(table: &str) -> Self {
        Self(Arc::new(Counts { table: table.to_owned(), ..Counts::default() }))
    }

    /// Whether a reader has a clone.
    pub(crate) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// The fields since the last call.
    pub(crate) fn take_unreported(&self) -> u64 {
        self.0.unreported.swap(0, Ordering::Relaxed)
    }

    /// The null for an invalid field.
    pub(super) fn replace(&self, error: &RowError) -> Value {
        self.count(error);
        Value::Null
    }

    /// The 1st, 10th, 100th invalid field and so on is logged.
    #[cold]
    pub(crate) fn count(&self, error: &dyn Display) {
        self.0.unreported.fetch_add(1, Ordering::Relaxed);
        let count = self.0.total.fetch_add(1, Ordering::Relaxed) + 1;
        if 10_u64.pow(count.ilog10()) == count {
            tracing::warn!(table = self.0.table, count, %error, "an invalid field is read as null");
        }
    }
}
