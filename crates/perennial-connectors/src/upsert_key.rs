//! Keeps an upsert or a deletion from changing the row of another key.
//!
//! A database merges keys in two ways. It may compare them loosely: the row then still has its key, so a guard in the statement finds the
//! collision. Or it rounds them: the row then no longer tells whose it is, so the sink refuses a key that its column would round.

use perennial::{SuppressRestarts, UserError};

/// Begins the text with which a statement's guard fails.
pub(crate) const COLLISION: &str = "key collision: ";

/// Follows the keys that have collided.
pub(crate) const COLLISION_REMEDY: &str = "The table takes both for the same row, so one would overwrite the other. Give its key \
     columns a type and collation that tell them apart, and drop any unique index that does not contain the whole key";

/// The keys that a server's error names, if a guard has caused it.
pub(crate) fn collision(message: &str) -> Option<String> {
    let (_, keys) = message.split_once(COLLISION)?;
    Some(keys.trim_end_matches(['\'', '"']).to_owned())
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error(
        "a deletion can cascade within the table, and parallel subtasks write in any order, so it could remove rows \
         that have another parent by now; give the sink a parallelism of 1 (in SQL, with 'sink.parallelism')"
    )]
    UnorderedCascade,
}

impl KeyError {
    pub(crate) fn for_task(self) -> UserError {
        SuppressRestarts::new(self).into()
    }
}

/// For a parallel sink whose table has a second unique index, or a foreign key to itself.
pub(crate) fn warn_of_dependent_rows(table: &str) {
    tracing::warn!(
        "the rows of {table} depend on each other through a unique index or foreign key, and parallel subtasks write \
         them in any order, which can restart or fail the job: give the sink a parallelism of 1 (in SQL, with \
         'sink.parallelism')"
    );
}
