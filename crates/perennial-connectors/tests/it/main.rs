//! Connectors, tested through jobs that run in this process.

#![expect(clippy::unwrap_used, reason = "a test fails where it stands")]

#[cfg(all(feature = "kafka", feature = "postgres"))]
mod acts;
mod append;
mod columns;
mod connectors;
#[cfg(all(feature = "http", feature = "json", feature = "kafka", feature = "s3"))]
mod formats;
mod growing;
#[cfg(all(feature = "iceberg", feature = "s3"))]
mod iceberg;
#[cfg(feature = "json")]
mod json;
#[cfg(all(feature = "json", feature = "kafka"))]
mod kafka;
#[cfg(feature = "json")]
mod limits;
mod people;
#[cfg(feature = "postgres-cdc")]
mod postgres_cdc;
mod restored_time;
mod round_trip;
#[cfg(feature = "s3")]
mod s3;
mod source_state;

use perennial::prelude::*;

pub(crate) fn env(parallelism: u32) -> StreamExecutionEnvironment {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(parallelism);
    env
}

pub(crate) fn sorted<T: Ord>(mut records: Vec<T>) -> Vec<T> {
    records.sort();
    records
}

/// The whole error with its causes.
pub(crate) fn text_of(error: JobError) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(&error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
