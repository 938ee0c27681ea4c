//! The write buffers of a sink's parts. They share one memory budget, however many buckets there are.
//!
//! A bulk format needs all records of a part at once, and S3 accepts no small pieces. Such buffers cannot be flushed early, so they spill
//! to one temporary file. No checkpoint refers to it: these parts roll on every checkpoint.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Bytes that a subtask buffers in memory. A single part of a bulk format rolls before it would spill.
pub(super) const MEMORY_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };

/// Largest spill file. Its space is freed only when no buffer uses it any more.
const SPILL_BYTES_MAX: u64 = 32 * MEMORY_BYTES_MAX as u64;

/// Bytes of one part that are not written yet.
#[derive(Default)]
pub(super) struct Buffer {
    /// The older bytes: offsets and lengths in the spill file.
    extents: Vec<(u64, usize)>,
    spilled: usize,
    memory: Vec<u8>,
}

impl Buffer {
    /// An empty buffer that reuses an allocation.
    pub(super) fn reusing(mut memory: Vec<u8>) -> Self {
        memory.clear();
        Self { memory, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.spilled + self.memory.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Accounts for all buffers of a subtask, and owns their spill file.
pub(super) struct BufferPool {
    in_memory: usize,
    spill_directory: PathBuf,
    spill: Option<SpillFile>,
}

impl BufferPool {
    pub(super) fn new(spill_directory: PathBuf) -> Self {
        Self { in_memory: 0, spill_directory, spill: None }
    }

    #[inline]
    pub(super) fn append<R>(&mut self, buffer: &mut Buffer, append: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        self.in_memory -= buffer.memory.len();
        let result = append(&mut buffer.memory);
        self.in_memory += buffer.memory.len();
        result
    }

    /// Empties a buffer and returns its bytes.
    pub(super) fn take(&mut self, buffer: &mut Buffer) -> io::Result<Vec<u8>> {
        let Buffer { extents, spilled, memory } = std::mem::take(buffer);
        self.in_memory -= memory.len();
        let Some(spill) = self.spill.as_mut().filter(|_| spilled > 0) else { return Ok(memory) };
        let mut bytes = Vec::with_capacity(spilled + memory.len());
        for (offset, length) in extents {
            let start = bytes.len();
            bytes.resize(start + length, 0);
            spill.file.read_exact_at(bytes.split_at_mut(start).1, offset)?;
        }
        bytes.extend(memory);
        spill.used -= spilled;
        self.spill.take_if(|spill| spill.used == 0);
        Ok(bytes)
    }

    /// Whether the buffers have to be flushed or spilled.
    pub(super) fn is_full(&self) -> bool {
        self.in_memory > MEMORY_BYTES_MAX
    }

    /// Moves buffers to disk. If that fails, their content is intact and the caller has to roll its parts.
    #[must_use]
    pub(super) fn try_spill<'a>(&mut self, buffers: impl Iterator<Item = &'a mut Buffer>) -> bool {
        let spilled = buffers.filter(|buffer| !buffer.memory.is_empty()).try_for_each(|buffer| self.spill(buffer));
        if let Err(error) = &spilled {
            let directory = self.spill_directory.display();
            tracing::warn!("the file sink rolls its part files early, because it cannot spill to {directory}: {error}");
            self.spill.take_if(|spill| spill.used == 0);
        }
        spilled.is_ok()
    }

    fn spill(&mut self, buffer: &mut Buffer) -> io::Result<()> {
        let spill = match &mut self.spill {
            Some(spill) => spill,
            none => none.insert(SpillFile::create(&self.spill_directory)?),
        };
        let length = buffer.memory.len();
        buffer.extents.push((spill.append(&buffer.memory)?, length));
        buffer.spilled += length;
        buffer.memory = Vec::new();
        self.in_memory -= length;
        Ok(())
    }
}

struct SpillFile {
    file: File,
    length: u64,
    /// Bytes that buffers still refer to.
    used: usize,
}

impl SpillFile {
    /// The file is unlinked at once, so a crash leaves no data behind.
    fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join(format!(".perennial-spill-{:016x}", RandomState::new().hash_one(directory)));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(path)?;
        Ok(Self { file, length: 0, used: 0 })
    }

    /// Returns the offset of the bytes.
    fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let offset = self.length;
        if offset + bytes.len() as u64 > SPILL_BYTES_MAX {
            return Err(io::Error::other(format!(
                "the spill file has reached its limit of {} MiB",
                SPILL_BYTES_MAX >> 20
            )));
        }
        self.file.write_all_at(bytes, offset)?;
        self.length += bytes.len() as u64;
        self.used += bytes.len();
        Ok(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_keep_their_content_whether_or_not_they_can_spill() {
        let directory = tempfile::tempdir().unwrap();
        for (below, spills) in [("", 21), ("missing", 0)] {
            let mut pool = BufferPool::new(directory.path().join(below));
            let mut buffers: [Buffer; 3] = Default::default();
            let chunk = |round: u8, index: u8| vec![3 * round + index; MEMORY_BYTES_MAX / 2];
            for round in 0..=spills {
                for (buffer, index) in buffers.iter_mut().zip(0..) {
                    pool.append(buffer, |bytes| bytes.extend(chunk(round, index)));
                }
                assert!(pool.is_full());
                assert_eq!(pool.try_spill(buffers.iter_mut()), round < spills);
                assert_eq!(pool.in_memory == 0, round < spills);
            }
            assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
            for (buffer, index) in buffers.iter_mut().zip(0..) {
                let chunks: Vec<_> = (0..=spills).map(|round| chunk(round, index)).collect();
                assert!(pool.take(buffer).unwrap() == chunks.concat());
            }
            assert!(pool.in_memory == 0 && pool.spill.is_none());
        }
    }
}
