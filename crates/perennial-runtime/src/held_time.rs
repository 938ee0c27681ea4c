//! Time stands still for a restored operator until it knows all its timers. Records go on meanwhile.

use perennial_types::SnapshotKind;

use crate::{ChainEvent, TaskClock};

/// Time between two looks at whether the timers are known, in ms.
const LOOK_PAUSE_MS: i64 = 20;

/// Keeps watermarks from an operator whose queues have [unread](perennial_state::TimeQueue::has_unread) entries.
///
/// To the operator and to those behind it, the watermarks are merely late. No snapshot may overtake them: a restored job would not get
/// them again, and its subtasks would disagree on what has fired. So a savepoint waits for the queues, and a checkpoint is declined.
pub(crate) struct HeldTime {
    clock: TaskClock,
    is_held: bool,
    /// The processing time at which the operator could wait no longer.
    time: Option<i64>,
    watermark: Option<i64>,
    /// The input has become idle after its last watermark.
    is_idle: bool,
}

impl HeldTime {
    /// Nothing is held under a test's standing clock, which would never end the pause. The operator then waits for its queues.
    pub(crate) fn new(clock: &TaskClock, has_unread: bool) -> Self {
        if has_unread {
            clock.wake_at(clock.now_ms());
        }
        let is_held = has_unread && !clock.stands();
        Self { clock: clock.clone(), is_held, time: None, watermark: None, is_idle: false }
    }

    /// Whether timers of processing time have to wait.
    pub(crate) fn is_held(&self) -> bool {
        self.is_held
    }

    /// Returns whether it keeps this event back.
    pub(crate) fn keeps(&mut self, event: &mut ChainEvent<'_>, has_unread: bool) -> bool {
        match event {
            _ if !self.is_held => {}
            ChainEvent::Snapshot(_) if self.watermark.is_none() => {}
            // A savepoint comes as a full checkpoint.
            ChainEvent::Snapshot(writer) if has_unread && writer.kind() == SnapshotKind::Checkpoint => {
                writer.overtakes_watermark = true;
            }
            ChainEvent::Snapshot(_) | ChainEvent::Watermark(i64::MAX) => {
                (self.is_held, self.time) = (false, Some(self.clock.now_ms()));
            }
            ChainEvent::Watermark(time) => (self.watermark, self.is_idle) = (Some(*time), false),
            ChainEvent::Idle => self.is_idle = true,
            ChainEvent::Time(now_ms) if has_unread => self.clock.wake_at(now_ms.saturating_add(LOOK_PAUSE_MS)),
            ChainEvent::Time(_) => self.is_held = false,
            _ => {}
        }
        self.is_held && matches!(event, ChainEvent::Watermark(_) | ChainEvent::Idle)
    }

    /// The next event that was kept back, once time goes on.
    pub(crate) fn release(&mut self) -> Option<ChainEvent<'static>> {
        if self.is_held {
            return None;
        }
        let time = self.time.take().map(ChainEvent::Time).or_else(|| self.watermark.take().map(ChainEvent::Watermark));
        time.or_else(|| std::mem::take(&mut self.is_idle).then_some(ChainEvent::Idle))
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::CheckpointId;

    use super::*;
    use crate::SnapshotWriter;

    /// The events that reach the operator. Its timers are known from the event `known` on.
    fn passed(clock: &TaskClock, events: &str) -> String {
        let (mut held, mut has_unread, mut passed) = (HeldTime::new(clock, true), true, Vec::new());
        for word in events.split(' ') {
            has_unread &= word != "known";
            let kind = if word == "savepoint" { SnapshotKind::FullCheckpoint } else { SnapshotKind::Checkpoint };
            let mut writer = SnapshotWriter::new(CheckpointId(1), kind);
            let mut event = match word {
                "known" => continue,
                "savepoint" | "checkpoint" => ChainEvent::Snapshot(&mut writer),
                "time" => ChainEvent::Time(0),
                "idle" => ChainEvent::Idle,
                _ => ChainEvent::Watermark(word.parse().unwrap_or(i64::MAX)),
            };
            if !held.keeps(&mut event, has_unread) {
                passed.extend(std::iter::from_fn(|| held.release()).map(|earlier| match earlier {
                    ChainEvent::Watermark(time) => time.to_string(),
                    ChainEvent::Time(_) => "time".to_owned(),
                    _ => "idle".to_owned(),
                }));
                passed.push(if writer.overtakes_watermark { "declined" } else { word }.to_owned());
            }
        }
        passed.join(" ")
    }

    #[test]
    fn time_goes_on_when_the_timers_are_known_and_no_snapshot_overtakes_it() {
        let table = [
            ("5 time 6 idle known time 7", "time 6 idle time 7"),
            ("idle 5 known time time", "5 time time"),
            ("idle time known time", "time idle time"),
            ("5 end time", "time 5 end time"),
            ("checkpoint 5 checkpoint known checkpoint", "checkpoint declined time 5 checkpoint"),
            ("savepoint 5 savepoint 6", "savepoint time 5 savepoint 6"),
        ];
        for (events, expected) in table {
            assert_eq!(passed(&TaskClock::new(), events), expected);
        }
        assert_eq!(passed(&TaskClock::standing(0), "5 idle checkpoint"), "5 idle checkpoint");
    }
}
