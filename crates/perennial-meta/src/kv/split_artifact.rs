//! An artifact that is stored as two others: while it is recorded, both stay.
//!
//! Key: `27`, digest (32 bytes). Value: `01`, then [`SplitArtifact`].

use perennial_types::{ArtifactDigest, SplitArtifact};

use super::Kind;

/// See the module.
pub(crate) struct SplitArtifacts;

impl Kind for SplitArtifacts {
    const PREFIX: u8 = 0x27;
    const NAME: &'static str = "split artifact";
    type Key = ArtifactDigest;
    type Value = SplitArtifact;

    fn layout(digest: &ArtifactDigest, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(digest.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::hex;

    use super::*;
    use crate::Command;
    use crate::kv::testing::check_golden;

    #[test]
    fn a_split_artifact_keeps_its_bytes() {
        let [digest, program, attachments] = [3, 4, 5].map(|byte| ArtifactDigest::from_bytes([byte; 32]));
        let split = SplitArtifact { digest, size: 300, program, attachments };
        let body = format!("{digest}ac02{program}{attachments}");
        check_golden::<SplitArtifacts>(&digest, &split, &format!("27{digest}"), &format!("01{body}"));
        assert_eq!(hex(&Command::AddSplitArtifact(split).encode()), format!("0127{body}"));
    }
}
