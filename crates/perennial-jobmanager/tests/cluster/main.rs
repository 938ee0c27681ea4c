//! Whole JobManagers in this process, and TaskManagers that speak the real protocol and run nothing.

#![expect(clippy::unwrap_used, reason = "helpers of tests, which clippy does not see as such")]

mod artifacts;
mod deployments;
mod group;
mod jobs;
mod life;
mod outages;
mod rescale;
mod restart;
mod retention;
mod split_artifacts;
mod support;
mod takeover;
mod threads;
mod upgrade;

use perennial_tests::fake_taskmanager;
