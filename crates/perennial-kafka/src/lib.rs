//! A client of Apache Kafka for the connectors of a job: blocking, on threads, without an async runtime.
//!
//! Messages are those of the crate `kafka-protocol`, encoded and decoded at the edge. Records are read and written in
//! place by [`records`]. Reading begins in [`connection`], and goes on in [`cluster`].

pub mod api;
pub mod cluster;
pub mod connection;
pub mod consumer;
pub mod error;
pub mod producer;
pub mod records;
pub mod settings;

pub use cluster::{Cluster, Coordinated};
pub use connection::Connection;
pub use consumer::{Consumer, ConsumerOptions, Event, Fetched, Position, Reset, Start, Subscription, TopicPartition};
pub use error::{Error, Failure};
pub use kafka_protocol;
