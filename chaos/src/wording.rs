//! Parts of messages.

use perennial_commands::output::thousands;

/// A count with a noun that has a regular plural: `1 fault`, `1,200 faults`.
pub(crate) fn counted(count: impl TryInto<u64>, noun: &str) -> String {
    let count = count.try_into().unwrap_or(u64::MAX);
    format!("{} {noun}{}", thousands(count), if count == 1 { "" } else { "s" })
}
