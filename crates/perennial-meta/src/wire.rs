//! Payloads of the Raft conversation: a version byte, then postcard of a type in [`crate::format`].

use perennial_rpc::raft::RaftRpcError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::InvalidValue;

const VERSION: u8 = 1;

/// The bytes of a payload.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_extend(value, vec![VERSION]).expect("a Vec grows, and no message refuses to serialize")
}

/// Reads a payload; anything but exactly one value of the version spoken here is refused.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RaftRpcError> {
    let malformed = |what: String| RaftRpcError::Malformed(format!("a Raft message {what}"));
    match bytes {
        [VERSION, body @ ..] => match postcard::take_from_bytes(body) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(malformed(format!("has {} unexpected trailing bytes", rest.len()))),
            Err(error) => Err(malformed(format!("is not readable: {error}"))),
        },
        [version, ..] => Err(malformed(format!(
            "has version {version}, but this Perennial version supports only \
            version {VERSION}"
        ))),
        [] => Err(malformed("is empty".to_owned())),
    }
}

/// Reads a payload of the format `F`, and converts it.
pub(crate) fn read<F: DeserializeOwned, T: TryFrom<F, Error = InvalidValue>>(bytes: &[u8]) -> Result<T, RaftRpcError> {
    Ok(decode::<F>(bytes)?.try_into()?)
}

impl From<InvalidValue> for RaftRpcError {
    fn from(error: InvalidValue) -> Self {
        Self::Malformed(error.to_string())
    }
}
