//! The client beside a real broker. `chaos/stress` tests it with brokers that fail on demand.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod cluster;
mod connection;
mod consumer;
mod markers;
mod producer;
mod security;
