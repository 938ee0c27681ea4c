//! Real servers for tests: Apache Kafka, PostgreSQL, MySQL, MariaDB, S3, an Iceberg catalog and OpenSearch. A failure to start or to use a
//! server panics.
//!
//! Mark a test that uses a server with `#[ignore = "needs PostgreSQL; tests/run runs it"]` or similar, so that `cargo test` needs only Rust.
#![expect(clippy::unwrap_used, reason = "a panic fails the calling test")]

pub mod iceberg;
pub mod kafka;
pub mod mysql;
pub mod needs;
pub mod opensearch;
pub mod postgres;
pub mod s3;
