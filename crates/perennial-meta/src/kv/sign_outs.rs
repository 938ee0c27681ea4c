//! The ended sessions of the web UI.
//!
//! Key: `26`. Value: `01`, then [`SignOuts`].

use perennial_rpc::dispatcher::SignOuts;

use super::Kind;

/// See the module.
pub(crate) struct SignOutRecord;

impl Kind for SignOutRecord {
    const PREFIX: u8 = 0x26;
    const NAME: &'static str = "sign-outs";
    type Key = ();
    type Value = SignOuts;

    fn layout((): &(), _: &mut Vec<u8>) {}
}

#[cfg(test)]
mod tests {
    use perennial_types::hex;

    use super::*;
    use crate::Command;
    use crate::kv::testing::check_golden;

    #[test]
    fn sign_outs_keep_their_bytes() {
        let mut sign_outs = SignOuts::default();
        sign_outs.insert("a", 5);
        check_golden::<SignOutRecord>(&(), &sign_outs, "26", "01010161000105");
        assert_eq!(hex(&Command::RecordSignOuts(sign_outs).encode()), "0126010161000105");
    }
}
