//! The formats, tested through their public API.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod columns;
mod parquet;
mod round_trip;
mod spellings;
