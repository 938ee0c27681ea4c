//! The latest losses of the quorum and of TaskManagers.
//!
//! Key: `25`. Value: `01`, then [`Outages`].

use perennial_rpc::dispatcher::query::Outages;

use super::Kind;

/// See the module.
pub(crate) struct OutageRecord;

impl Kind for OutageRecord {
    const PREFIX: u8 = 0x25;
    const NAME: &'static str = "outages";
    type Key = ();
    type Value = Outages;

    fn layout((): &(), _: &mut Vec<u8>) {}
}

#[cfg(test)]
mod tests {
    use perennial_rpc::dispatcher::query::{OutageEvent, QuorumLoss, TaskManagerLoss};
    use perennial_types::{LeaderEpoch, TaskManagerId, hex};

    use super::*;
    use crate::Command;
    use crate::kv::testing::check_golden;

    #[test]
    fn outages_keep_their_bytes() {
        let (taskmanager, epoch, reason) = (TaskManagerId("a".to_owned()), LeaderEpoch(2), "b".to_owned());
        let loss = TaskManagerLoss { taskmanager: taskmanager.clone(), epoch, at_ms: 5, reason, returned_ms: None };
        let mut outages = Outages::default();
        for (event, bytes) in [
            (OutageEvent::QuorumRegained(QuorumLoss { epoch, start_ms: 3, end_ms: 4 }), "012500020304"),
            (OutageEvent::TaskManagerLost(loss), "01250101610205016200"),
            (OutageEvent::TaskManagerRegistered { taskmanager, at_ms: 6 }, "012502016106"),
        ] {
            assert_eq!(hex(&Command::RecordOutage(event.clone()).encode()), bytes);
            outages.apply(event);
        }
        check_golden::<OutageRecord>(&(), &outages, "25", "0101020304010161020501620106");
    }
}
