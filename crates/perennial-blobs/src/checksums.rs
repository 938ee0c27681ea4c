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

/// Whether a file of so many bytes has the recorded length, and the recorded checksums in a range. Blocks.
pub(super) fn matches(file: &Path, checksums: &Path, bytes: u64, range: Range<u64>) -> io::Result<bool> {
    let checksums = File::open(checksums)?;
    let mut found = [0; HEADER_BYTES];
    checksums.read_exact_at(&mut found, 0)?;
    if found != *header(bytes) {
        return Ok(false);
    }
    let file = File::open(file)?;
    let mut block = Vec::new();
    for index in range.start / BLOCK_BYTES..range.end.min(bytes).div_ceil(BLOCK_BYTES) {
        let mut expected = [0; 4];
        checksums.read_exact_at(&mut expected, HEADER_BYTES as u64 + 4 * index)?;
        block.resize(BLOCK_BYTES.min(bytes - index * BLOCK_BYTES) as usize, 0);
        file.read_exact_at(&mut block, index * BLOCK_BYTES)?;
        if crc32fast::hash(&block) != u32::from_le_bytes(expected) {
            return Ok(false);
        }
    }
    Ok(true)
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
                let matches = |bytes, range| matches(&file, &checksums, bytes, range).unwrap();
                assert!(matches(bytes, 0..u64::MAX) && matches(bytes, bytes..bytes));
                assert!(!matches(bytes - 1, 0..1), "a truncated file");

                *content.last_mut().unwrap() ^= 1;
                std::fs::write(&file, &content).unwrap();
                assert!(matches(bytes, 0..BLOCK_BYTES) && !matches(bytes, bytes - 1..bytes));
            }
        }
    }
}
