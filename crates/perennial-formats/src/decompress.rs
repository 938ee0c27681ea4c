//! Decompresses Avro blocks and Parquet pages, which are held in memory whole. Without a limit, a small file could take all of it.

use std::io::{self, Read};

/// Largest decompressed block or page. Some writers put a whole table into one.
const DECOMPRESSED_BYTES_MAX: usize = if cfg!(test) { 8 << 20 } else { 1 << 30 };

/// Appends the output of a decoder.
pub(crate) fn stream(decoder: impl Read, out: &mut Vec<u8>) -> io::Result<()> {
    let mut limited = decoder.take(DECOMPRESSED_BYTES_MAX as u64);
    limited.read_to_end(out)?;
    if limited.limit() == 0 && limited.into_inner().read(&mut [0])? > 0 { Err(too_large()) } else { Ok(()) }
}

/// Appends the content of a raw Snappy block.
pub(crate) fn snappy(compressed: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let length = snap::raw::decompress_len(compressed)?;
    if length > DECOMPRESSED_BYTES_MAX {
        return Err(too_large());
    }
    let start = out.len();
    out.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(compressed, out.split_at_mut(start).1)?;
    Ok(())
}

fn too_large() -> io::Error {
    io::Error::other(format!("a block or page is larger than {} MiB when decompressed", DECOMPRESSED_BYTES_MAX >> 20))
}

#[cfg(test)]
#[cfg(all(feature = "avro", feature = "parquet"))]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::{AvroFile, DeserializationSchema, Parquet, SerializationSchema};

    #[derive(Clone, Serialize, Deserialize)]
    struct Note {
        text: String,
    }

    fn check(mut format: impl SerializationSchema<Note> + DeserializationSchema<Note>) {
        let mut round_trip = |length| {
            let mut file = Vec::new();
            format.serialize(&Note { text: "x".repeat(length) }, &mut file).unwrap();
            format.deserialize(&file, &mut Vec::new())
        };
        round_trip(DECOMPRESSED_BYTES_MAX - 100).unwrap();
        let error = round_trip(DECOMPRESSED_BYTES_MAX).unwrap_err().to_string();
        assert!(error.ends_with("larger than 8 MiB when decompressed"), "{error}");
    }

    #[test]
    fn blocks_and_pages_are_limited() {
        let schema = r#"{"type": "record", "name": "Note", "fields": [{"name": "text", "type": "string"}]}"#;
        check(AvroFile::new().with_schema(schema).unwrap());
        check(Parquet::new().with_schema("message note { required binary text (UTF8); }").unwrap());
    }
}
