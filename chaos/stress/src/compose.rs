//! `perennial-stress compose`: an alias of the suite `tests/images` in the source tree that this program was built from.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use clap::Args;

#[derive(Args)]
pub(crate) struct Options {
    /// How many containers of `ha.yml` are destroyed with their volumes, one after the other. An odd number is rounded up.
    #[arg(long, default_value_t = 20)]
    losses: usize,
}

/// Replaces this process with the suite, so it returns only if the suite cannot be started.
pub(crate) fn run(binary: &Path, options: &Options) -> anyhow::Error {
    let suite = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/images");
    let error = Command::new(&suite).arg(binary).arg(options.losses.to_string()).exec();
    anyhow::Error::new(error).context(format!("cannot run {}", suite.display()))
}
