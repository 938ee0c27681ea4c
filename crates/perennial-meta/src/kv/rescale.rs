//! The newest wish to run a job at another parallelism, and those before it: each request finds its answer again.
//!
//! Key: `1f`, job (16 bytes). Value: `01`, then [`Rescales`].

use perennial_types::{JobId, RequestId, Rescale};
use serde::{Deserialize, Serialize};

use super::Kind;

/// Earlier requests remembered for one job.
const EARLIER_MAX: usize = 16;

/// What is known of the rescales of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rescales {
    /// The newest.
    pub(crate) newest: Rescale,
    /// Attempt number that every subtask got with the newest parallelism: higher than any before, also of subtasks that are gone.
    pub(crate) first_attempt: u32,
    /// Requests before the newest, oldest first.
    earlier: Vec<RequestId>,
}

impl Rescales {
    /// What is known once this is wanted too.
    pub(crate) fn with(known: Option<Self>, newest: Rescale) -> Self {
        let Some(Self { newest: before, first_attempt, mut earlier }) = known else {
            return Self { newest, first_attempt: 0, earlier: Vec::new() };
        };
        if earlier.len() >= EARLIER_MAX {
            earlier.remove(0);
        }
        earlier.push(before.request);
        Self { newest, first_attempt, earlier }
    }

    /// The remembered requests, oldest first.
    pub(crate) fn requests(&self) -> Vec<RequestId> {
        self.earlier.iter().copied().chain([self.newest.request]).collect()
    }

    /// Whether this was wanted before.
    pub(crate) fn knows(&self, request: RequestId) -> bool {
        self.newest.request == request || self.earlier.contains(&request)
    }
}

/// See the module.
pub(crate) struct RescalesOfJobs;

impl Kind for RescalesOfJobs {
    const PREFIX: u8 = 0x1f;
    const NAME: &'static str = "rescale";
    type Key = JobId;
    type Value = Rescales;

    fn layout(job: &JobId, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(job.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::{RescaleStep, VertexId};

    use super::*;
    use crate::kv::testing::check_golden;

    fn rescale(request: u8) -> Rescale {
        let vertex = VertexId::from_bytes([2; 16]);
        Rescale {
            request: RequestId::from_bytes([request; 16]),
            wanted: vec![(vertex, 4)],
            before: vec![(vertex, 1)],
            step: RescaleStep::Reshaped,
            given_up: Some("why".to_owned()),
            at_ms: 300,
        }
    }

    #[test]
    fn layout_is_frozen() {
        let first = Rescales { first_attempt: 7, ..Rescales::with(None, rescale(3)) };
        check_golden::<RescalesOfJobs>(
            &JobId::from_bytes([1; 16]),
            &Rescales::with(Some(first), rescale(4)),
            "1f01010101010101010101010101010101",
            concat!(
                "01",
                "04040404040404040404040404040404",
                "010202020202020202020202020202020204",
                "010202020202020202020202020202020201",
                "02",
                "0103776879",
                "ac02",
                "07",
                "0103030303030303030303030303030303"
            ),
        );
    }

    #[test]
    fn the_newest_requests_are_remembered() {
        let mut known = Rescales::with(None, rescale(0));
        for request in 1..40 {
            known = Rescales::with(Some(known), rescale(request));
        }
        let knows = |request| known.knows(RequestId::from_bytes([request; 16]));
        assert!(knows(39) && knows(38) && knows(23));
        assert!(!knows(22) && !knows(40));
    }
}
