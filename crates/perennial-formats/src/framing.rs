//! Where the messages in a stream of bytes begin and end.

use crate::FormatError;
use crate::csv::CsvFormat;

/// Longest message in a stream. Without a limit bytes of another kind would be taken into memory as a whole.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// How messages stand one behind the other in a file, on a connection or in the body of a request. Kafka needs none: it knows messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// A message is a line, which ends in `\n` or `\r\n`. The last one may have no end.
    Lines,
    /// A message is a row of comma-separated values: a line, or several where a quoted field has line breaks.
    Rows,
    /// A message stands behind its length: four bytes, the highest first.
    LengthPrefixed,
    /// All bytes are one message.
    Whole,
}

/// Bytes that have another framing, or a message that does not fit into this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// A message above [`MESSAGE_BYTES_MAX`].
    #[error("a message is longer than {MESSAGE_BYTES_MAX} bytes; is the data in a different format?")]
    TooLong,
    /// Nothing follows, and a message is not complete.
    #[error("the last message is truncated")]
    CutOff,
    /// A line break in a message that is to be a line.
    #[error("a message that contains a line break cannot be written in a format with one message per line")]
    LineBreak,
}

impl Framing {
    /// Takes the first message off the front of `bytes`. `None` if there is none yet, or, at the end of the input, no other.
    ///
    /// Read on in larger and larger steps while there is none: the bytes are looked through again.
    pub fn next<'a>(self, bytes: &mut &'a [u8], is_end: bool) -> Result<Option<&'a [u8]>, FramingError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let found = match self {
            Self::Lines => match memchr::memchr(b'\n', bytes) {
                Some(end) => bytes.split_at_checked(end).map(|(line, rest)| (line, rest.get(1..).unwrap_or_default())),
                None => is_end.then_some((*bytes, &[][..])),
            }
            .map(|(line, rest)| (line.strip_suffix(b"\r").unwrap_or(line), rest)),
            Self::Rows => {
                let mut behind = *bytes;
                CsvFormat::RFC_4180.next_row(&mut behind, is_end).map(|row| (row, behind))
            }
            Self::LengthPrefixed => match bytes.split_first_chunk() {
                Some((length, behind)) => match u32::from_be_bytes(*length) as usize {
                    length if length > MESSAGE_BYTES_MAX => return Err(FramingError::TooLong),
                    length => behind.split_at_checked(length),
                },
                None => None,
            },
            Self::Whole => is_end.then_some((*bytes, &[][..])),
        };
        match found {
            Some((message, rest)) => {
                *bytes = rest;
                Ok(Some(message))
            }
            None if is_end => Err(FramingError::CutOff),
            None if bytes.len() > MESSAGE_BYTES_MAX => Err(FramingError::TooLong),
            None => Ok(None),
        }
    }

    /// Appends a message to `out`, of which `write` appends the bytes. After an error `out` is as it was before.
    pub fn write(
        self,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        let before = out.len();
        let written = self.append(out, write);
        if written.is_err() {
            out.truncate(before);
        }
        written
    }

    fn append(
        self,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        let frame = out.len();
        if self == Self::LengthPrefixed {
            out.extend_from_slice(&[0; 4]);
        }
        let start = out.len();
        write(out)?;
        let length = out.len() - start;
        if length > MESSAGE_BYTES_MAX {
            return Err(FramingError::TooLong.into());
        }
        match self {
            Self::Lines if memchr::memchr(b'\n', out.get(start..).unwrap_or_default()).is_some() => {
                return Err(FramingError::LineBreak.into());
            }
            Self::Lines | Self::Rows => out.push(b'\n'),
            Self::LengthPrefixed => {
                let length = u32::try_from(length).map_err(|_| FramingError::TooLong)?;
                if let Some(place) = out.get_mut(frame..start) {
                    place.copy_from_slice(&length.to_be_bytes());
                }
            }
            Self::Whole => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;

    fn all(framing: Framing, mut bytes: &[u8]) -> Result<Vec<&[u8]>, FramingError> {
        std::iter::from_fn(|| framing.next(&mut bytes, true).transpose()).collect()
    }

    #[test]
    fn lines_end_as_on_any_system() {
        assert_eq!(all(Framing::Lines, b"a\r\n\nb\n\rc"), Ok(vec![&b"a"[..], b"", b"b", b"\rc"]));
        assert_eq!(all(Framing::Lines, b""), Ok(vec![]));
        assert_eq!(Framing::Lines.next(&mut &b"a"[..], false), Ok(None), "the line may go on");
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        assert_eq!(all(Framing::LengthPrefixed, b"\0\0\0\x02a"), Err(FramingError::CutOff));
        assert_eq!(all(Framing::LengthPrefixed, b"HTTP/1.1"), Err(FramingError::TooLong));
        let mut out = b"a\n".to_vec();
        let two_lines = |out: &mut Vec<u8>| {
            out.extend_from_slice(b"b\nc");
            Ok(())
        };
        assert!(Framing::Lines.write(&mut out, two_lines).is_err());
        assert_eq!(out, b"a\n");
    }

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn messages_come_back_however_they_arrive(messages: Vec<Vec<u8>>, step in 1_usize..9) {
            let mut bytes = Vec::new();
            for message in &messages {
                Framing::LengthPrefixed.write(&mut bytes, |out| {
                    out.extend_from_slice(message);
                    Ok(())
                }).unwrap();
            }
            let (mut read, mut left) = (Vec::new(), Vec::new());
            for part in bytes.chunks(step) {
                left.extend_from_slice(part);
                let mut rest = &*left;
                while let Some(message) = Framing::LengthPrefixed.next(&mut rest, false).unwrap() {
                    read.push(message.to_vec());
                }
                left = rest.to_vec();
            }
            prop_assert_eq!((read, left), (messages, vec![]));
        }
    }
}
