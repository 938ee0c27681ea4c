//! SHA-256, the digest that names artifacts and checkpoint files.

use std::fs::File;
use std::io::{self, BufReader};

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

const READ_BYTES: usize = 256 << 10;

/// Computes a SHA-256 digest.
///
/// Every process that receives an artifact hashes it. On CPUs without SHA instructions, ring's assembly is faster than the crate `sha2`,
/// and its speed does not depend on the optimization level.
pub struct Sha256(Context);

impl Sha256 {
    /// A hasher that has seen no bytes.
    pub fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// The digest of these bytes.
    pub fn digest(bytes: &[u8]) -> [u8; SHA256_OUTPUT_LEN] {
        let mut hasher = Self::new();
        hasher.update(bytes);
        hasher.finalize()
    }

    /// The digest of the rest of a file. Blocks.
    pub fn of_file(file: &File) -> io::Result<[u8; SHA256_OUTPUT_LEN]> {
        let mut hasher = Self::new();
        io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut hasher)?;
        Ok(hasher.finalize())
    }

    /// Appends bytes to the input.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The digest of all input.
    pub fn finalize(self) -> [u8; SHA256_OUTPUT_LEN] {
        let mut digest = [0; SHA256_OUTPUT_LEN];
        digest.copy_from_slice(self.0.finish().as_ref());
        digest
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl io::Write for Sha256 {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of FIPS 180-4.
    #[test]
    fn the_digest_is_that_of_the_standard_however_the_input_is_split() {
        let mut hasher = Sha256::new();
        hasher.update(b"a");
        io::copy(&mut &b"bc"[..], &mut hasher).unwrap();
        for digest in [hasher.finalize(), Sha256::digest(b"abc")] {
            let text = perennial_types::hex(&digest);
            assert_eq!(text, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        }
    }
}
