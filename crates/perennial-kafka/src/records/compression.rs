//! How the records of a batch are compressed.

use std::fmt;
use std::io::{self, Read};

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use lz4_flex::frame::{FrameDecoder, FrameEncoder};
use ruzstd::decoding::StreamingDecoder;
use ruzstd::encoding::{CompressionLevel, compress};

use super::wire::Cursor;

/// Most bytes that a batch may have when it is unpacked. Brokers accept 1 MiB of compressed bytes unless told otherwise;
/// this bound keeps a small batch of zeros from taking all memory.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// How the records of a batch are compressed. The names are those of Kafka's option `compression.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Compression {
    /// Not at all.
    #[default]
    None,
    /// The smallest of the quick ones on old clients.
    Gzip,
    /// Quick.
    Snappy,
    /// Quick.
    Lz4,
    /// Small and quick. Brokers know it since Kafka 2.1.
    Zstd,
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        })
    }
}

impl Compression {
    /// Bits of a batch's attributes that say how it is compressed.
    const ATTRIBUTES: i16 = 0b111;

    pub(super) fn attributes(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    pub(super) fn from_attributes(attributes: i16) -> Option<Self> {
        [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd]
            .into_iter()
            .find(|compression| compression.attributes() == attributes & Self::ATTRIBUTES)
    }

    /// The first `header` bytes as they are, and the others compressed. `None` where there is nothing to do.
    pub(super) fn pack(self, bytes: &[u8], header: usize) -> Option<Vec<u8>> {
        let (head, mut records) = bytes.split_at_checked(header)?;
        let mut packed = head.to_vec();
        match self {
            Self::None => return None,
            Self::Gzip => {
                let mut encoder = GzEncoder::new(packed, flate2::Compression::default());
                io::copy(&mut records, &mut encoder).ok()?;
                packed = encoder.finish().ok()?;
            }
            Self::Snappy => packed.extend(snap::raw::Encoder::new().compress_vec(records).ok()?),
            Self::Lz4 => {
                let mut encoder = FrameEncoder::new(packed);
                io::copy(&mut records, &mut encoder).ok()?;
                packed = encoder.finish().ok()?;
            }
            Self::Zstd => compress(records, &mut packed, CompressionLevel::Fastest),
        }
        Some(packed)
    }

    /// Appends what `packed` contains.
    pub(super) fn unpack(self, packed: &[u8], to: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::None => read_bounded(packed, to),
            Self::Gzip => read_bounded(MultiGzDecoder::new(packed), to),
            Self::Snappy => unpack_snappy(packed, to),
            Self::Lz4 => read_bounded(FrameDecoder::new(packed), to),
            Self::Zstd => read_bounded(StreamingDecoder::new(packed).map_err(io::Error::other)?, to),
        }
    }
}

fn read_bounded(from: impl Read, to: &mut Vec<u8>) -> io::Result<()> {
    let read = from.take(UNPACKED_BYTES_MAX as u64 + 1).read_to_end(to)?;
    if read > UNPACKED_BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

fn too_large() -> io::Error {
    io::Error::other(format!("more than {} MiB when decompressed", UNPACKED_BYTES_MAX >> 20))
}

/// What the Java client writes in front of its snappy blocks, each with its length. Two version numbers follow. Clients in
/// C write one block without any of this.
const SNAPPY_JAVA: &[u8] = b"\x82SNAPPY\0";

fn unpack_snappy(packed: &[u8], to: &mut Vec<u8>) -> io::Result<()> {
    let Some(framed) = packed.strip_prefix(SNAPPY_JAVA) else {
        return unpack_snappy_block(packed, to);
    };
    let mut rest = Cursor(framed);
    let cut = || io::Error::from(io::ErrorKind::UnexpectedEof);
    let _versions: [u8; 8] = rest.array().ok_or_else(cut)?;
    while !rest.0.is_empty() {
        let length = u32::from_be_bytes(rest.array().ok_or_else(cut)?);
        unpack_snappy_block(rest.take(length as usize).ok_or_else(cut)?, to)?;
    }
    Ok(())
}

fn unpack_snappy_block(block: &[u8], to: &mut Vec<u8>) -> io::Result<()> {
    let begin = to.len();
    let end = begin + snap::raw::decompress_len(block)?;
    if end > UNPACKED_BYTES_MAX {
        return Err(too_large());
    }
    to.resize(end, 0);
    snap::raw::Decoder::new().decompress(block, to.get_mut(begin..).unwrap_or_default())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decompressed_batch_is_limited() {
        let endless = read_bounded(io::repeat(0), &mut Vec::new());
        let claimed = Compression::Snappy.unpack(&[0x81, 0x80, 0x80, 0x80, 1], &mut Vec::new());
        for refused in [endless, claimed] {
            assert_eq!(refused.unwrap_err().to_string(), "more than 256 MiB when decompressed");
        }
    }
}
