//! Real processes, real sockets, real disks. One binary with a module per theme; the harness is `perennial-tests`.
//!
//! About a dozen of these tests belong to the fast tier. The others are ignored, and `tests/run clusters` runs all.

mod addresses;
mod alignment;
mod application;
mod attachments;
mod autoscaling;
mod back_in_time;
mod backup;
mod bad_input;
#[cfg(feature = "sql")]
mod bad_rows;
mod bind;
#[cfg(feature = "sql")]
mod change_capture;
mod chaos;
mod checkpoint_files;
mod checkpoint_store;
mod checkpoints;
mod command_line;
mod damage;
mod demo;
mod deploy;
mod deployments;
mod dropped_records;
mod exceptions;
mod explain;
#[cfg(feature = "sql")]
mod external_sinks;
mod fast_tier;
#[cfg(feature = "sql")]
mod fencing;
mod files;
mod golden;
mod group;
mod history;
mod history_server;
#[cfg(feature = "sql")]
mod iceberg;
mod jars;
mod jobs;
mod kept_by_cluster;
mod large_clusters;
mod large_packets;
mod layout;
mod logs;
mod members;
mod metrics;
mod partitions;
#[cfg(feature = "sql")]
mod privacy;
mod programs;
mod prometheus;
mod provisioning;
mod proxies;
mod recovery;
mod released;
mod requests;
mod rescale;
mod rest;
mod restores;
#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "sql")]
mod safe_actions;
mod savepoints;
mod security;
mod sessions;
mod single_jobmanager;
#[cfg(feature = "sql")]
mod sql;
#[cfg(feature = "sql")]
mod sql_service;
mod stop;
mod storage;
mod taskmanagers;
mod unfit;
mod wordcount;

use std::path::{Path, PathBuf};
use std::time::Duration;

use perennial_tests::ClusterBuilder;

use crate::fast_tier::{fast_tier, stall_tolerant_cluster, sustainable_rate};
use crate::programs::{artifact, binary};

/// Longest wait for anything that takes milliseconds on a quiet machine.
const LIMIT: Duration = Duration::from_secs(60);

/// A cluster of the binary under test.
fn cluster() -> ClusterBuilder {
    ClusterBuilder::new(binary()).artifact(artifact())
}

/// The top directory of the repository.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
