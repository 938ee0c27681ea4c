//! Checksums of a file's blocks, which let a JobManager verify a range without hashing the whole file.
//!
//! ```text
//! "PBC1", u64 length of the file, u32 CRC-32 of each block; little endian
//! ```
//! They are a cache and are never synced. The digest decides: checksums that are missing or do not match are computed again.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use perennial_base::Sha256;
use perennial_types::FileDigest;

/// Bytes that one checksum covers. A file of one block needs none, because its digest costs no more to verify.
pub(super) const BLOCK_BYTES: u64 = 64 << 10;

const MAGIC: &[u8; 4] = b"PBC1";
const HEADER_BYTES: usize = 12;

/// Computes the digest and the block checksums of a file in one pass.
#[derive(Default)]
pub(super) struct Hasher {
    digest: Sha256,
    block: crc32fast::Hasher,
    blocks: Vec<u8>,
    bytes: u64,
}

/// The result of a [`Hasher`].
pub(super) struct Hashed {
    pub(super) digest: FileDigest,
    pub(super) bytes: u64,
    /// The content of the checksum file.
    pub(super) checksums: Vec<u8>,
}

impl Hasher {
    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        self.digest.update(bytes);
        while !bytes.is_empty() {
            let missing = (BLOCK_BYTES - self.bytes % BLOCK_BYTES) as usize;
            let (part, rest) = bytes.split_at(missing.min(bytes.len()));
            self.block.update(part);
            self.bytes += part.len() as u64;
            if part.len() == missing {
                self.end_block();
            }
            bytes = rest;
        }
    }

    fn end_block(&mut self) {
        self.blocks.extend(std::mem::take(&mut self.block).finalize().to_le_bytes());
    }

    pub(super) fn finish(mut self) -> Hashed {
        if !self.bytes.is_multiple_of(BLOCK_BYTES) {
            self.end_block();
        }
        let checksums = [header(self.bytes), self.blocks].concat();
        Hashed { digest: FileDigest::from_bytes(self.digest.finalize()), bytes: self.bytes, checksums }
    }
}

fn header(bytes: u64) -> Vec<u8> {
    [MAGIC.as_slice(), &bytes.to_le_bytes()].concat()
}

/// Reads the blocks of a file, and compares them with their checksums. Every method blocks.
pub(super) struct Verifier {
    file: File,
    checksums: File,
    bytes: u64,
    block: Vec<u8>,
    /// The index of `block`, if it is intact.
    verified: Option<u64>,
}

impl Verifier {
    /// Fails unless the checksums are those of a file with so many bytes.
    pub(super) fn open(file: &Path, checksums: &Path, bytes: u64) -> io::Result<Self> {
        let (checksums, mut found) = (File::open(checksums)?, [0; HEADER_BYTES]);
        checksums.read_exact_at(&mut found, 0)?;
        if found != *header(bytes) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Self { file: File::open(file)?, checksums, bytes, block: Vec::new(), verified: None })
    }

    /// Passes the parts of a range to `each`, as far as the file has them. Fails at the first block that does not match.
    pub(super) fn read(&mut self, range: Range<u64>, each: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let end = range.end.min(self.bytes);
        for index in range.start / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            self.load(index)?;
            let within = |at: u64| at.saturating_sub(index * BLOCK_BYTES).min(BLOCK_BYTES) as usize;
            each(self.block.get(within(range.start)..within(end)).unwrap_or_default());
        }
        Ok(())
    }

    fn load(&mut self, index: u64) -> io::Result<()> {
        if self.verified.take() != Some(index) {
            let mut expected = [0; 4];
            self.checksums.read_exact_at(&mut expected, HEADER_BYTES as u64 + 4 * index)?;
            self.block.resize(BLOCK_BYTES.min(self.bytes - index * BLOCK_BYTES) as usize, 0);
            self.file.read_exact_at(&mut self.block, index * BLOCK_BYTES)?;
            if crc32fast::hash(&self.block) != u32::from_le_bytes(expected) {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
        self.verified = Some(index);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_matches_unless_one_of_its_blocks_has_changed() {
        let dir = tempfile::tempdir().unwrap();
        let (file, checksums) = (dir.path().join("file"), dir.path().join("checksums"));
        for bytes in [2 * BLOCK_BYTES, 2 * BLOCK_BYTES + 1, 3 * BLOCK_BYTES - 1] {
            for chunk_bytes in [1000, BLOCK_BYTES as usize, 1 << 20] {
                let mut content: Vec<u8> = (0..bytes).map(|at| (at / 7) as u8).collect();
                let mut hasher = Hasher::default();
                content.chunks(chunk_bytes).for_each(|chunk| hasher.update(chunk));
                std::fs::write(&checksums, hasher.finish().checksums).unwrap();
                std::fs::write(&file, &content).unwrap();
                let matches = |bytes, range| {
                    Verifier::open(&file, &checksums, bytes).and_then(|mut it| it.read(range, &mut |_| ())).is_ok()
                };
                assert!(matches(bytes, 0..u64::MAX) && matches(bytes, bytes..bytes));
                assert!(!matches(bytes - 1, 0..1), "a truncated file");

                *content.last_mut().unwrap() ^= 1;
                std::fs::write(&file, &content).unwrap();
                assert!(matches(bytes, 0..BLOCK_BYTES) && !matches(bytes, bytes - 1..bytes));
            }
        }
    }
}
