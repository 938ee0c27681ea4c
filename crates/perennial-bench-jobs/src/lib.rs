//! The sample jobs whose speed the benchmarks measure. `perennial-examples` registers them with the other samples.
//!
//! Operators are compiled in the crate of their job. This crate is optimized for speed, which takes several times as long as the other
//! samples' level, so a job belongs here only if a published figure depends on it.

pub mod files;
pub mod gap_probe;
pub mod keyed_count;
pub mod passthrough;
pub mod running_sums;
