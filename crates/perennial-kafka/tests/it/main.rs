//! The client beside a real broker, and beside one that fails on demand.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod brokers;
mod cluster;
mod connection;
mod consumer;
mod fake;
mod markers;
mod producer;
mod security;
mod transactions;
