//! A predecessor whose jobs this cluster has taken over. The key is never removed, so a takeover is final.
//!
//! Key: `08`, cluster (16 bytes). Value: `01`.

use perennial_types::ClusterId;

use super::Kind;

/// See the module.
pub(crate) struct Retired;

impl Kind for Retired {
    const PREFIX: u8 = 0x08;
    const NAME: &'static str = "retired predecessor";
    type Key = ClusterId;
    type Value = ();

    fn layout(cluster: &ClusterId, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(cluster.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::check_golden;

    #[test]
    fn layout_is_frozen() {
        check_golden::<Retired>(&ClusterId::from_bytes([1; 16]), &(), "0801010101010101010101010101010101", "01");
    }
}
