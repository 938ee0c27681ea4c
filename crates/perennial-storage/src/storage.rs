//! The interface of directories and buckets.

use std::io;
use std::ops::Range;

use crate::Location;

/// A directory of files, such as that of one checkpoint. Paths are relative to it, with `/` between names.
///
/// Every method blocks. Errors name the file.
pub trait Storage: Send + Sync {
    /// Writes a file atomically and durably. After an error, the path has its previous file or none.
    fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()>;

    /// Reads a file, or a range of it. A range beyond the end is an error of kind `UnexpectedEof`.
    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>>;

    /// Creates a hard link or server-side copy of `source`, which has this length. Returns false if the caller has to copy the bytes.
    /// The new name is durable with the next file that is put beside it.
    fn link(&self, _path: &str, _source: &Location, _bytes: u64) -> io::Result<bool> {
        Ok(false)
    }

    /// The names directly below a path, in no order. The empty path is the root. A missing directory is empty.
    fn list(&self, path: &str) -> io::Result<Vec<String>>;

    /// Removes a file or a directory tree, if it exists. The empty path is the root.
    fn delete_all(&self, path: &str) -> io::Result<()>;
}

/// The error for a path that could lead out of its storage.
pub(crate) fn not_inside(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("`{path}` is not a relative path inside the storage directory"))
}

/// The error for a range that a file of this length does not have.
pub(crate) fn out_of_range(file: impl std::fmt::Display, Range { start, end }: Range<u64>, length: u64) -> io::Error {
    let text = format!("cannot read {file}: bytes {start}..{end} were requested, but the file has {length} bytes");
    io::Error::new(io::ErrorKind::UnexpectedEof, text)
}
