//! Files and directories that other users cannot read: state, logs and archives.
//!
//! The umask decides about the group, because processes of several users may share a directory of savepoints or archives.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

const OTHERS: u32 = 0o007;

/// Options that create a file without rights for others.
pub fn file() -> OpenOptions {
    let mut options = File::options();
    options.mode(0o666 & !OTHERS);
    options
}

/// Creates or empties a file, as [`File::create`] does.
pub fn create(path: &Path) -> io::Result<File> {
    file().write(true).create(true).truncate(true).open(path)
}

/// Opens a log for appending. One that an earlier release has created becomes private too.
pub fn append(path: &Path) -> io::Result<File> {
    let log = file().create(true).append(true).open(path)?;
    restrict(path);
    Ok(log)
}

/// Creates what is missing of `directory`, which is `root` or lies below it. Directories that exist keep their mode, and those above
/// `root` follow the umask, because they may also hold a job's output.
pub fn create_dir_all(root: &Path, directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    root.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o777 & !OTHERS).create(directory)
}

/// Removes the rights of others from a file or directory that the product has created. That may be impossible, on a file system without
/// modes or for another owner, and is no reason to stop.
pub fn restrict(path: &Path) {
    if let Ok(metadata) = fs::symlink_metadata(path)
        && (metadata.is_file() || metadata.is_dir())
        && metadata.permissions().mode() & OTHERS != 0
    {
        _ = fs::set_permissions(path, Permissions::from_mode(metadata.permissions().mode() & !OTHERS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_what_the_product_creates_loses_the_rights_of_others() {
        let users = std::env::temp_dir().join(format!("perennial-private-{}", crate::RequestId::random()));
        fs::create_dir(&users).unwrap();
        let by_umask = mode(&users);
        let (root, log) = (users.join("run/savepoints"), users.join("old.log"));
        create_dir_all(&users, &users).unwrap();
        create_dir_all(&root, &root.join("one")).unwrap();
        create(&root.join("one/state")).unwrap();
        fs::write(&log, "a").unwrap();
        fs::set_permissions(&log, Permissions::from_mode(0o664)).unwrap();
        append(&log).unwrap();
        let modes = ["", "run", "run/savepoints", "run/savepoints/one", "run/savepoints/one/state", "old.log"];
        let modes = modes.map(|path| mode(&users.join(path)));
        fs::remove_dir_all(&users).unwrap();
        assert_eq!(modes, [by_umask, by_umask, by_umask & 0o770, by_umask & 0o770, by_umask & 0o660, 0o660]);
    }
}
