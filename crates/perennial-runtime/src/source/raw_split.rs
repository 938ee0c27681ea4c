//! Splits that a source encodes itself.

use perennial_types::{DecodeError, Record};

/// A [`Source::Split`](super::Source::Split) that is stored as exactly these bytes.
///
/// It has no length prefix, so it cannot be a field of another type or travel in a stream, such as from an enumerator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawSplit(Vec<u8>);

impl RawSplit {
    /// A split with this encoding.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Its encoding.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

impl Record for RawSplit {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(std::mem::take(input).to_vec()))
    }

    fn decode_batch(_: &[u8], _: usize, _: &mut Vec<Self>) -> Result<(), DecodeError> {
        Err(DecodeError::Invalid(
            "valid stream record: a source split that is stored as raw bytes (the type `RawSplit`) cannot be sent \
             between tasks",
        ))
    }
}
