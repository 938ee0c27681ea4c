//! The programs that tests submit as artifacts. The client, each JobManager and each TaskManager hash and store an artifact, so its
//! size decides how long a submission takes.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// A small artifact with the sample and test jobs.
pub(crate) const ARTIFACT: &str = env!("CARGO_BIN_EXE_perennial-test-artifact");

/// The binary under test without its symbols, for commands that submit the binary itself. All test processes share one copy.
pub(crate) fn stripped_binary() -> Result<PathBuf> {
    let binary = Path::new(env!("CARGO_BIN_EXE_perennial"));
    // All profiles have the same temporary directory.
    let profile = binary.parent().and_then(Path::file_name).context("the binary is in no directory")?;
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stripped").join(profile);
    fs::create_dir_all(&cache)?;
    let lock = File::create(cache.with_added_extension("lock"))?;
    lock.lock()?;

    let source = fs::metadata(binary)?;
    let directory = cache.join(format!("{}-{}-{}", source.len(), source.mtime(), source.mtime_nsec()));
    let copy = directory.join("perennial");
    if !copy.exists() {
        // The copies of earlier builds.
        fs::remove_dir_all(&cache)?;
        fs::create_dir_all(&directory)?;
        // Only `strip` opens the file for writing, so no child of this process inherits a descriptor that would prevent its execution.
        let partial = directory.join("partial");
        let output = Command::new("strip").arg("-o").arg(&partial).arg(binary).output().context("cannot run strip")?;
        ensure!(output.status.success(), "strip failed: {}", String::from_utf8_lossy(&output.stderr));
        fs::rename(partial, &copy)?;
    }
    Ok(copy)
}
