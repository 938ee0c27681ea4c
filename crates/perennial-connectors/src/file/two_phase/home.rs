//! Whether a directory is the one into which parts were written.
//!
//! A part that a checkpoint counts on can be nowhere for two reasons. It was finished, and whoever reads the output has taken it away since:
//! then nothing is left to do. Or the path leads to another directory than before, since a TaskManager has a disk of its own: then records
//! would be lost, silently. So the directory has a hidden, empty file with a name of its own, which every transaction knows.
//! It becomes durable with the directory, before the first checkpoint counts on it.
//!
//! Each job that has finished a part leaves such a file, too, with its turn in the name and the checkpoint that has the part: parts do not say which
//! job they are of, and may be taken away. Another one follows when a part has more records than the checkpoint in its name.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};

use crate::file::FileError;
use crate::file::part::{MARK, PartNames};
use crate::turn::Written;

/// What jobs have written to a directory, in parts with such names.
pub(super) fn written(directory: &Path, names: &PartNames) -> Result<Vec<Written>, FileError> {
    let mut written = Vec::new();
    for entry in fs::read_dir(directory).map_err(FileError::io("list", directory))? {
        let name = entry.map_err(FileError::io("list", directory))?.file_name();
        written.extend(name.to_str().and_then(|name| names.parse_written(name)));
    }
    Ok(written)
}

/// Says that a job is about to finish a part. Returns the file that says so.
pub(super) fn note(directory: &Path, names: &PartNames, written: &Written) -> Result<PathBuf, FileError> {
    let path = directory.join(names.written(written));
    File::options().write(true).create(true).truncate(false).open(&path).map_err(FileError::io("create", &path))?;
    Ok(path)
}

/// Name of the mark of a directory, which gets one if it has none. Subtasks that begin at once may make one each: any of them will do.
pub(super) fn mark(directory: &Path) -> Result<String, FileError> {
    for entry in fs::read_dir(directory).map_err(FileError::io("list", directory))? {
        let name = entry.map_err(FileError::io("list", directory))?.file_name();
        if let Some(name) = name.to_str().filter(|name| name.starts_with(MARK)) {
            return Ok(name.to_owned());
        }
    }
    // Its keys are the system's random numbers.
    let name = format!("{MARK}{:016x}", RandomState::new().hash_one(directory));
    let path = directory.join(&name);
    File::create(&path).map_err(FileError::io("create", &path))?;
    Ok(name)
}
