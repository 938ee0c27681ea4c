//! Sample jobs, and jobs that tests use to provoke something, each in a file of its own. One artifact registers all of
//! them.
//!
//! Start with [`wordcount`].

pub mod aligned;
pub mod broadcast_rules;
pub mod copy_lines;
pub mod event_timers;
pub mod exactly_once;
pub mod failing;
pub mod idle;
pub mod join;
pub mod odd;
pub mod slow_sink;
pub mod stubborn;
pub mod trivial;
pub mod verified_graph;
pub mod verified_sums;
pub mod window_count;
pub mod wordcount;

use perennial::JobRegistry;
use perennial_bench_jobs::files;
pub use perennial_bench_jobs::{gap_probe, keyed_count, passthrough, running_sums};

/// All jobs of this crate.
pub fn registry() -> JobRegistry {
    JobRegistry::new()
        .job("wordcount", wordcount::build)
        .job("keyed_count", keyed_count::build)
        .job("exactly_once", exactly_once::build)
        .job("running_sums", running_sums::build)
        .job("verified_sums", verified_sums::build)
        .job("verified_graph", verified_graph::build)
        .job("event_timers", event_timers::build)
        .job("broadcast_rules", broadcast_rules::build)
        .job("window_count", window_count::build)
        .job("join", join::build)
        .job("copy_lines", copy_lines::build)
        .job("passthrough", passthrough::build)
        .job("slow_sink", slow_sink::build)
        .job("stubborn", stubborn::build)
        .job("trivial", trivial::build)
        .job("idle", idle::build)
        .job("odd", odd::build)
        .job("failing", failing::build)
        .job("gap_probe", gap_probe::build)
        .job("aligned", aligned::build)
}
