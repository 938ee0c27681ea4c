//! Decodes the files that people write: configuration, job files and scripts.

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes. The error is the line of the first invalid
/// character. NUL is invalid, because UTF-16 without a mark would otherwise pass as UTF-8.
pub fn decode_text(bytes: &[u8]) -> Result<String, u32> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let is_invalid = |c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    match (1..).zip(text.lines()).find(|(_, line)| line.contains(is_invalid)) {
        Some((number, _)) => Err(number),
        None => Ok(text.into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_selects_the_encoding_and_is_removed() {
        let text = "\u{feff}größe\r\n\u{fffd}😀";
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(to_bytes));
        for bytes in [text.into(), text[3..].into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode_text(&bytes).as_deref(), Ok(&text[3..]));
        }
    }

    #[test]
    fn invalid_bytes_are_refused_with_their_line() {
        assert_eq!(decode_text(b"a\ngr\xf6\xdfe"), Err(2), "Latin-1");
        assert_eq!(decode_text(b"a\0\n\0"), Err(1), "UTF-16 without a mark");
        assert_eq!(decode_text(b"\xff\xfea\0\n\0\0\xd8b\0"), Err(2), "half a surrogate pair");
        assert_eq!(decode_text(b"\xfe\xff\0\n\0\n\0"), Err(3), "half a code unit");
    }
}
