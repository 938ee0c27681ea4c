//! Warns of a key that differs from its column only in case or punctuation. As in Flink, the column is then read as null.

use std::sync::atomic::{AtomicU32, Ordering};

use perennial_formats::names::match_columns;

use super::scanner::Scanner;
use crate::formats::error::excerpt;
use crate::formats::node::Member;

/// Objects with unknown keys that are examined. Many tables declare only some keys, and must not pay for this in every row.
const OBJECTS_MAX: u32 = 100;

/// Shared by the readers of a table in this process.
pub(super) struct SpellingCheck {
    table: String,
    examined: AtomicU32,
}

impl SpellingCheck {
    pub(super) fn new(table: &str) -> Self {
        Self { table: table.to_owned(), examined: AtomicU32::new(0) }
    }

    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.examined.load(Ordering::Relaxed) < OBJECTS_MAX
    }

    /// The first warning ends the check.
    #[cold]
    pub(super) fn examine(&self, object: Scanner<'_>, members: &[Member]) {
        self.examined.fetch_add(1, Ordering::Relaxed);
        if let Some((key, column)) = misspelled(object, members) {
            self.examined.store(OBJECTS_MAX, Ordering::Relaxed);
            tracing::warn!(
                table = self.table,
                key,
                column,
                "a column is read as null, because its JSON key is spelled differently; name the column like the key"
            );
        }
    }
}

/// The first such key of a column that the query reads, and the column.
fn misspelled<'m>(mut object: Scanner<'_>, members: &'m [Member]) -> Option<(String, &'m str)> {
    let mut keys = Vec::new();
    let scanned = object.items(b'}', |json| {
        keys.push(String::from(json.string()?));
        json.colon()?;
        json.skip()
    });
    scanned.ok()?;
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    members.iter().zip(match_columns(&names, &keys).ok()?).find_map(|(member, index)| {
        // Keys such as `_id` and `@version` are metadata.
        let key = keys.get(index?).filter(|key| **key != member.name && !key.starts_with(['_', '@', '$']))?;
        member.is_used().then(|| (excerpt(key), member.name.as_str()))
    })
}
