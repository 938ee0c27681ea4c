//! The Kafka client against in-process brokers that fail on demand. These tests are not in `perennial-kafka`, because the fast tier
//! would have to compile the brokers.
#![expect(clippy::unwrap_used, reason = "tests")]

mod brokers;
mod fake;
mod transactions;
