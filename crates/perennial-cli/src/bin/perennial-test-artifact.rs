//! The artifact that the integration tests submit: the sample and test jobs, without the cluster, the command line and SQL.
//!
//! It belongs to this package so that Cargo rebuilds it whenever it builds those tests. `build.rs` has the linker strip it.

use std::process::ExitCode;

fn main() -> ExitCode {
    perennial_examples::registry().run()
}
