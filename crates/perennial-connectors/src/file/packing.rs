//! What files are packed in, as their first bytes say.

use std::io::{self, BufRead, Read};
use std::path::Path;

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// A compression that is undone while a file is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Packing {
    Bzip2,
    Gzip,
    /// What Hadoop calls `.deflate`.
    Zlib,
    Zstd,
}

impl Packing {
    /// What a file that begins with `head` is packed in. Its name alone says nothing: servers and browsers unpack files and keep the name.
    pub(super) fn of(head: &[u8], path: &Path) -> Option<Self> {
        match head {
            [0x1f, 0x8b, 8, ..] => Some(Self::Gzip),
            // A frame, or one that is to be skipped.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            // With the first block or, of an empty file, the end.
            [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A', b'Y', b'&', b'S', b'Y', ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, b'r', b'E', b'8', b'P', 0x90, ..] => Some(Self::Bzip2),
            // Two bytes that text may begin with as well.
            [0x78, flags, ..] if path.extension().is_some_and(|name| name == "deflate") => {
                u16::from_be_bytes([0x78, *flags]).is_multiple_of(31).then_some(Self::Zlib)
            }
            _ => None,
        }
    }

    /// What was packed.
    pub(super) fn unpack(self, packed: impl BufRead + Send + 'static) -> Box<dyn Read + Send> {
        match self {
            Self::Bzip2 => Box::new(MultiBzDecoder::new(packed)),
            Self::Gzip => Box::new(MultiGzDecoder::new(packed)),
            Self::Zlib => Box::new(ZlibDecoder::new(packed)),
            Self::Zstd => Box::new(ZstdFrames { packed, frame: FrameDecoder::new(), is_open: false }),
        }
    }
}

/// Why a file that begins with `head` has no lines to read, if it is known to have none.
pub(super) fn refusal(head: &[u8]) -> Option<&'static str> {
    const BY_HEAD: [(&[u8], &str); 11] = [
        (b"PK\x03\x04", "is a ZIP archive, possibly a spreadsheet; save the table as CSV, or unpack the archive"),
        (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "is a spreadsheet; save the table as CSV"),
        (b"\xfd7zXZ\0", "is compressed with xz; decompress it, or compress it with gzip, zstd or bzip2"),
        (b"\x04\x22\x4d\x18", "is compressed with lz4; decompress it, or compress it with gzip, zstd or bzip2"),
        (b"\xff\x06\0\0sNaPpY", "is compressed with snappy; decompress it, or compress it with gzip, zstd or bzip2"),
        (
            b"\x1f\x9d",
            "is compressed with the Unix `compress` tool; decompress it, or compress it with gzip, zstd or bzip2",
        ),
        (b"7z\xbc\xaf\x27\x1c", "is a 7z archive; unpack it"),
        (b"PAR1\x15", "is a Parquet file, not text: read it with the format `Parquet`"),
        (b"Obj\x01", "is an Avro file, not text: read it with the format `AvroFile`"),
        (b"\xff\xfe\0\0", "is UTF-32 text; save it as UTF-8"),
        (b"\0\0\xfe\xff", "is UTF-32 text; save it as UTF-8"),
    ];
    if head.get(257..262) == Some(b"ustar") {
        return Some("is a tar archive; unpack it");
    }
    BY_HEAD.iter().find(|(begin, _)| head.starts_with(begin)).map(|(_, reason)| *reason)
}

/// The content of one frame after the other.
struct ZstdFrames<R> {
    packed: R,
    frame: FrameDecoder,
    is_open: bool,
}

impl<R: BufRead> ZstdFrames<R> {
    /// Opens the next frame that has content. `false` at the end.
    fn open(&mut self) -> io::Result<bool> {
        while !self.packed.fill_buf()?.is_empty() {
            match self.frame.init(&mut self.packed) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                    io::copy(&mut self.packed.by_ref().take(length.into()), &mut io::sink())?;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(false)
    }
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_open {
                self.is_open = self.open()?;
                if !self.is_open {
                    return Ok(0);
                }
            }
            if self.frame.can_collect() > 0 {
                return self.frame.read(out);
            }
            if !self.frame.is_finished() {
                let one = BlockDecodingStrategy::UptoBlocks(1);
                self.frame.decode_blocks(&mut self.packed, one).map_err(io::Error::other)?;
                continue;
            }
            let said = self.frame.get_checksum_from_data();
            if said.is_some() && said != self.frame.get_calculated_checksum() {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the checksum of a zstd frame does not match"));
            }
            self.is_open = false;
        }
    }
}
