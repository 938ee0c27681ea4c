//! Files that are either whole or not there, and directories whose names are durable.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use perennial_types::sync_directory;

/// Writes a file so that after a crash at any moment the path holds the old or the new content: a file beside it is
/// written and synced, takes its place, and the directory is synced.
pub(crate) fn replace(path: &Path, write: impl FnOnce(&mut io::BufWriter<File>) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut out = io::BufWriter::new(File::create(&temporary)?);
    write(&mut out)?;
    out.flush()?;
    out.get_ref().sync_all()?;
    fs::rename(&temporary, path)?;
    sync_parent(path)
}

/// Makes the entry of a path in its directory durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => sync_directory(Path::new(".")),
        Some(parent) => sync_directory(parent),
        None => Ok(()),
    }
}

/// Makes a directory and what is missing above it. The names are durable when it returns.
pub(crate) fn create_dir_all(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        create_dir_all(parent)?;
    }
    fs::create_dir(dir)?;
    sync_parent(dir)
}

/// The same for a directory whose files have passwords. One that exists keeps the rights of its group, which a volume or a backup agent
/// may need.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    let allowed = if dir.is_dir() { 0o7770 } else { 0o7700 };
    create_dir_all(dir)?;
    let mode = dir.metadata()?.permissions().mode() & 0o7777;
    // The directory may belong to another user, or be on a file system without modes.
    if mode & !allowed != 0
        && let Err(error) = fs::set_permissions(dir, fs::Permissions::from_mode(mode & allowed))
    {
        tracing::warn!(directory = %dir.display(), %error, "cannot make the metadata directory private, so other users may read passwords in it");
    }
    Ok(())
}

/// Makes everything durable that is in a directory now, names included.
///
/// A process that was killed may have left what it wrote in the kernel's memory only. Whoever reads that and builds upon it
/// says more than the disk knows, so it is synced before it is read.
pub(crate) fn settle(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => settle(&entry.path())?,
            false => File::open(entry.path())?.sync_all()?,
        }
    }
    sync_directory(dir)
}
