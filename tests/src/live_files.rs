//! Changes to files that running processes use. Each change takes effect in one step.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use perennial_cluster::wait_for;

/// Longest wait for the writers of a renamed directory to notice that it is gone.
const REMOVAL_LIMIT: Duration = Duration::from_secs(60);

/// Removes a directory that processes may be writing to, including processes that were killed a moment ago.
///
/// `fs::remove_dir_all` fails with "Directory not empty" if a file appears during the removal. This function renames the directory
/// first, so the writers lose all of it at once. They may create it again.
pub fn remove_directory(directory: impl AsRef<Path>) -> Result<()> {
    let directory = directory.as_ref();
    let renamed = directory.with_added_extension("removed");
    fs::rename(directory, &renamed).with_context(|| format!("cannot rename {}", directory.display()))?;
    // A system call that resolved its path before the rename can still add a file.
    wait_for(&format!("{} to be removed", renamed.display()), REMOVAL_LIMIT, || Ok(fs::remove_dir_all(&renamed)?))
}

/// Writes a file so that no process sees it empty or partly written. The temporary file is hidden, so file sources skip it.
pub fn write_atomically(file: impl AsRef<Path>, content: impl AsRef<[u8]>) -> Result<()> {
    let file = file.as_ref();
    let name = file.file_name().with_context(|| format!("{} names no file", file.display()))?;
    let temporary = file.with_file_name(format!(".{}.new", name.display()));
    fs::write(&temporary, content).with_context(|| format!("cannot write {}", temporary.display()))?;
    fs::rename(&temporary, file).with_context(|| format!("cannot create {}", file.display()))
}
