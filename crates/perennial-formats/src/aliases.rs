//! Fields with several names. serde lists `#[serde(alias)]` names like fields, but a field must not take a column for each of them.

use crate::names::are_similar;

/// For each field of a record, its names.
pub type FieldNames = Vec<&'static [&'static str]>;

/// The names to match with these columns: for each field those that match best, or all if none matches.
pub(crate) fn best_names(fields: &FieldNames, columns: &[impl AsRef<str>]) -> Vec<&'static str> {
    let mut best = Vec::with_capacity(fields.len());
    let columns = || columns.iter().map(AsRef::as_ref);
    for &names in fields {
        let start = best.len();
        if names.len() > 1 {
            best.extend(names.iter().copied().filter(|name| columns().any(|column| column == *name)));
            if best.len() == start {
                best.extend(names.iter().copied().find(|name| columns().any(|column| are_similar(column, name))));
            }
        }
        if best.len() == start {
            best.extend_from_slice(names);
        }
    }
    best
}
