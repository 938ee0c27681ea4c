//! A job of the snapshot that this cluster was restored from. Only a restore writes these keys; up to release 0.1.3, only for
//! jobs that had not ended.
//!
//! Key: `07`, job (16 bytes), time of submission (8 bytes), because a later job may reuse the id. Value: `01`, then the job's
//! checkpoint counter in the snapshot.

use perennial_types::{CheckpointId, JobId};

use super::Kind;

/// See the module.
pub(crate) struct Inherited;

impl Kind for Inherited {
    const PREFIX: u8 = 0x07;
    const NAME: &'static str = "inherited job";
    type Key = (JobId, u64);
    type Value = CheckpointId;

    fn layout((job, submitted_ms): &(JobId, u64), bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(job.as_bytes());
        bytes.extend_from_slice(&submitted_ms.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::check_golden;

    #[test]
    fn layout_is_frozen() {
        let key = "07010101010101010101010101010101010000000000000102";
        check_golden::<Inherited>(&(JobId::from_bytes([1; 16]), 258), &CheckpointId(5), key, "0105");
    }
}
