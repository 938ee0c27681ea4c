//! A session of the SQL gateway.
//!
//! Key: `24`, handle (16 bytes). Value: `01`, then the handle, the log index of the last change, and the leader's JSON.

use perennial_types::RequestId;

use super::Kind;

/// See the module.
pub(crate) struct SqlSessions;

impl Kind for SqlSessions {
    const PREFIX: u8 = 0x24;
    const NAME: &'static str = "SQL session";
    type Key = RequestId;
    type Value = (RequestId, u64, String);

    fn layout(id: &RequestId, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(id.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::check_golden;

    #[test]
    fn bytes_are_stable() {
        let (id, hex) = (RequestId::from_bytes([2; 16]), "02".repeat(16));
        check_golden::<SqlSessions>(&id, &(id, 7, "{}".to_owned()), &format!("24{hex}"), &format!("01{hex}07027b7d"));
    }
}
