//! When which leadership began and ended.

use perennial_client::LeadershipSummary;
use perennial_client::query::QuorumLoss;
use perennial_types::{JobManagerId, LeaderEpoch};

/// One leadership between two times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reign {
    pub(super) leader: JobManagerId,
    pub(super) epoch: LeaderEpoch,
    pub(super) from_ms: u64,
    /// `None` when it goes on.
    pub(super) until_ms: Option<u64>,
}

/// When each leadership ended: when the next leader lost contact with it. `lost_ms` is when the last one was heard of, if nobody
/// leads now.
pub(super) fn reigns(newest_first: &[LeadershipSummary], lost_ms: Option<u64>) -> Vec<Reign> {
    let mut next_lost_ms = lost_ms;
    let reign = |&LeadershipSummary { leader, epoch, at_ms, take_over }: &LeadershipSummary| {
        let lost_ms = take_over.map_or(at_ms, |how| how.lost_ms.min(at_ms));
        // Each leader has written the times of its own clock.
        let until_ms = next_lost_ms.replace(lost_ms).map(|until| until.max(at_ms));
        Reign { leader, epoch, from_ms: at_ms, until_ms }
    };
    newest_first.iter().map(reign).collect()
}

/// Splits each leadership at the losses of the quorum during it. `losses` are oldest first.
pub(super) fn interrupted(newest_first: Vec<Reign>, losses: &[QuorumLoss]) -> Vec<Reign> {
    let mut parts = Vec::new();
    for mut reign in newest_first {
        let Reign { epoch, from_ms, .. } = reign;
        for loss in losses.iter().rev().filter(|loss| loss.epoch == epoch && loss.start_ms >= from_ms) {
            parts.push(Reign { from_ms: loss.end_ms, ..reign });
            reign.until_ms = Some(loss.start_ms);
        }
        parts.push(reign);
    }
    parts
}

/// Times between two leaderships, and after the last one if nobody leads.
pub(super) fn gaps(newest_first: &[Reign]) -> impl Iterator<Item = (u64, u64)> {
    let next = std::iter::once(u64::MAX).chain(newest_first.iter().map(|reign| reign.from_ms));
    newest_first.iter().zip(next).filter_map(|(reign, next)| reign.until_ms.map(|until| (until, next)))
}

#[cfg(test)]
mod tests {
    use perennial_types::{ElectionCause, TakeOver};

    use super::*;

    fn led(epoch: u64, at_ms: u64, lost_ms: Option<u64>) -> LeadershipSummary {
        let take_over = lost_ms.map(|lost_ms| TakeOver {
            cause: ElectionCause::Silence,
            lost_ms,
            elected_us: 0,
            first_commit_us: 0,
            attached_us: None,
            adopted_us: None,
            first_checkpoint_us: None,
            taskmanagers: 0,
            jobs_adopted: 0,
            jobs_restarted: 0,
        });
        LeadershipSummary { epoch: LeaderEpoch(epoch), leader: JobManagerId(epoch), at_ms, take_over }
    }

    #[test]
    fn a_leadership_ends_when_the_next_leader_misses_it() {
        let newest_first = [led(3, 900, Some(850)), led(2, 500, None), led(1, 100, Some(0))];
        let ends = |lost_ms| reigns(&newest_first, lost_ms).iter().map(|reign| reign.until_ms).collect::<Vec<_>>();
        assert_eq!(ends(None), [None, Some(850), Some(500)]);
        assert_eq!(ends(Some(950)), [Some(950), Some(850), Some(500)]);
        let all = reigns(&newest_first, Some(950));
        assert_eq!(gaps(&all).collect::<Vec<_>>(), [(950, u64::MAX), (850, 900), (500, 500)]);
    }

    #[test]
    fn a_leader_that_regains_its_quorum_leaves_a_gap() {
        let loss = |start_ms, end_ms| QuorumLoss { epoch: LeaderEpoch(2), start_ms, end_ms };
        let all = reigns(&[led(2, 500, Some(200)), led(1, 100, None)], None);
        let all = interrupted(all, &[loss(200, 501), loss(600, 700), loss(800, 900)]);
        assert_eq!(gaps(&all).collect::<Vec<_>>(), [(800, 900), (600, 700), (200, 500)]);
    }

    #[test]
    fn an_end_before_the_beginning_is_a_matter_of_clocks() {
        let reigns = reigns(&[led(2, 500, Some(90)), led(1, 100, None)], None);
        assert_eq!(reigns[1].until_ms, Some(100));
    }
}
