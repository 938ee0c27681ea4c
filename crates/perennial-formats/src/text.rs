//! Records as text.

use perennial_types::TextRecord;

use crate::{DeserializationSchema, FormatError, SerializationSchema};

/// A record is text in UTF-8. Flink's `SimpleStringSchema`.
///
/// It reads `String`s and writes every [`TextRecord`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Text;

/// Bytes that are not UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the text is not UTF-8: byte {offset} is 0x{byte:02x}; is the text Latin-1 or UTF-16?")]
pub struct NotUtf8 {
    /// Where the text ends, in bytes from the start of the message.
    pub offset: usize,
    /// The byte there.
    pub byte: u8,
}

/// The text of a message.
pub(crate) fn text(message: &[u8]) -> Result<&str, NotUtf8> {
    str::from_utf8(message).map_err(|error| {
        let offset = error.valid_up_to();
        NotUtf8 { offset, byte: message.get(offset).copied().unwrap_or_default() }
    })
}

impl DeserializationSchema<String> for Text {
    fn deserialize(&mut self, message: &[u8], out: &mut Vec<String>) -> Result<(), FormatError> {
        out.push(text(message)?.to_owned());
        Ok(())
    }
}

impl<T: TextRecord> SerializationSchema<T> for Text {
    fn serialize(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        record.write_text(out);
        Ok(())
    }

    fn as_bytes<'r>(&self, record: &'r T) -> Option<&'r [u8]> {
        record.as_text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_is_not_utf8_is_refused_with_its_position() {
        let mut out = Vec::new();
        let error = Text.deserialize(b"caf\xe9 cr\xe8me", &mut out).unwrap_err();
        assert_eq!(error.to_string(), "the text is not UTF-8: byte 3 is 0xe9; is the text Latin-1 or UTF-16?");
        Text.deserialize("café".as_bytes(), &mut out).unwrap();
        assert_eq!(out, ["café"]);
    }
}
