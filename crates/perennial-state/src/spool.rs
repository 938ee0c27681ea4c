//! Where the pieces of a snapshot wait for their file when memory has no room for a second copy of the state.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::SpillDirectory;

/// Fewer bytes are not worth a write.
pub(crate) const SPOOLED_BYTES_MIN: usize = 4 << 10;

/// A file without a name. It is created at the first write, and closed when its last user is dropped.
#[derive(Debug)]
pub(crate) struct Spool {
    directory: Arc<SpillDirectory>,
    file: OnceLock<Option<File>>,
    end: AtomicU64,
}

/// Bytes that are needed once more.
pub(crate) enum Held {
    InMemory(Vec<u8>),
    Spooled { spool: Arc<Spool>, at: u64, len: usize, crc: u32 },
}

impl Spool {
    pub(crate) fn new(directory: Arc<SpillDirectory>) -> Self {
        Self { directory, file: OnceLock::new(), end: AtomicU64::new(0) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.end.load(Ordering::Relaxed) == 0
    }

    /// Returns where the bytes begin.
    fn append(&self, bytes: &[u8]) -> Option<u64> {
        let file = self.file.get_or_init(|| File::create_new(&self.directory.new_file().ok()?.path).ok());
        let at = self.end.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        file.as_ref()?.write_all_at(bytes, at).ok().map(|()| at)
    }

    fn read(&self, at: u64, len: usize, crc: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.file.get().and_then(Option::as_ref).ok_or(io::ErrorKind::NotFound)?.read_exact_at(&mut bytes, at)?;
        (crc32fast::hash(&bytes) == crc).then_some(bytes).ok_or_else(|| io::Error::other("its checksum is wrong"))
    }
}

impl Held {
    /// Bytes that the disk refuses stay in memory.
    pub(crate) fn new(bytes: Vec<u8>, spool: Option<&Arc<Spool>>) -> Self {
        let spool = spool.filter(|_| bytes.len() >= SPOOLED_BYTES_MIN);
        match spool.and_then(|spool| Some((Arc::clone(spool), spool.append(&bytes)?))) {
            Some((spool, at)) => Self::Spooled { spool, at, len: bytes.len(), crc: crc32fast::hash(&bytes) },
            None => Self::InMemory(bytes),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::InMemory(bytes) => bytes.len(),
            Self::Spooled { len, .. } => *len,
        }
    }

    pub(crate) fn take(self) -> io::Result<Vec<u8>> {
        match self {
            Self::InMemory(bytes) => Ok(bytes),
            Self::Spooled { spool, at, len, crc } => spool.read(at, len, crc).map_err(|error| {
                let directory = spool.directory.path().display();
                io::Error::new(
                    error.kind(),
                    format!(
                        "a temporary file of a state snapshot cannot be read back from \
                    {directory}: {error}"
                    ),
                )
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_back_as_they_were_or_not_at_all() {
        let spool = SpillDirectory::below(std::env::temp_dir()).spool();
        let [first, second] = [1, 2].map(|byte| Held::new(vec![byte; SPOOLED_BYTES_MIN], Some(&spool)));
        spool.file.get().unwrap().as_ref().unwrap().write_all_at(&[0], 7).unwrap();
        assert!(first.take().unwrap_err().to_string().contains("checksum"));
        assert_eq!(second.take().unwrap(), [2; SPOOLED_BYTES_MIN]);
        assert_eq!(std::fs::read_dir(spool.directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn bytes_stay_in_memory_when_the_disk_takes_nothing() {
        let held = Held::new(vec![1; SPOOLED_BYTES_MIN], Some(&SpillDirectory::below("/proc/nowhere").spool()));
        assert_eq!(held.take().unwrap(), [1; SPOOLED_BYTES_MIN]);
    }
}
