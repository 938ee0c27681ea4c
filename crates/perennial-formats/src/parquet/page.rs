//! The pages of a column, unpacked.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use parquet::basic::Compression;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;
use ruzstd::decoding::StreamingDecoder;

use super::source::Source;
use crate::decompress;

/// Appends the decompressed bytes.
type Codec = fn(&[u8], &mut Vec<u8>) -> io::Result<()>;

/// Opens a column of a row group. The library has Zstandard in C alone and no limit for pages, so it hands them over as they are.
pub(super) fn open(source: &Source, column: &ColumnChunkMetaData, rows: usize) -> Result<Box<dyn PageReader>> {
    let reader = |column: &_| SerializedPageReader::new(Arc::new(source.clone()), column, rows, None);
    let codec: Codec = match column.compression() {
        Compression::SNAPPY => decompress::snappy,
        Compression::GZIP(_) => |page, out| decompress::stream(MultiGzDecoder::new(page), out),
        Compression::ZSTD(_) => {
            |page, out| decompress::stream(StreamingDecoder::new(page).map_err(io::Error::other)?, out)
        }
        // LZ4 needs the size in the page header, which only the library sees.
        _ => return Ok(Box::new(reader(column)?)),
    };
    let as_it_is = column.clone().into_builder().set_compression(Compression::UNCOMPRESSED).build()?;
    Ok(Box::new(Decompressed(reader(&as_it_is)?, codec)))
}

struct Decompressed(SerializedPageReader<Source>, Codec);

impl Iterator for Decompressed {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        self.get_next_page().transpose()
    }
}

impl PageReader for Decompressed {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let mut page = self.0.get_next_page()?;
        match &mut page {
            Some(Page::DictionaryPage { buf, .. } | Page::DataPage { buf, .. }) => *buf = unpack(buf, 0, self.1)?,
            Some(Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, is_compressed: true, .. }) => {
                *buf = unpack(buf, (*def_levels_byte_len + *rep_levels_byte_len) as usize, self.1)?
            }
            _ => {}
        }
        Ok(page)
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.0.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.0.skip_next_page()
    }
}

/// The first bytes as they are, and the others unpacked.
fn unpack(packed: &Bytes, levels: usize, codec: Codec) -> Result<Bytes> {
    let (levels, values) =
        packed.split_at_checked(levels).ok_or_else(|| ParquetError::EOF("a page is truncated".to_owned()))?;
    let mut unpacked = levels.to_vec();
    // A page without values has none to unpack.
    if !values.is_empty() {
        codec(values, &mut unpacked)?;
    }
    Ok(unpacked.into())
}
