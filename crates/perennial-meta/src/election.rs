//! When a follower asks for votes because its leader is silent. Reads no clock.
//!
//! openraft waits for the leader's lease, which is the longest election timeout, and then for a random timeout on top of it. The second
//! wait only keeps candidates apart. Followers of one leader do that faster by taking turns, so each starts a pre-vote in its turn
//! after the lease. A pre-vote changes nothing unless a quorum has lost the leader too. If no turn succeeds, openraft's timers follow.

use std::time::Duration;

use crate::round_trip::RoundTrip;

/// The other followers may have heard the leader this much later, and refuse a pre-vote until their own lease ends.
const MARGIN: Duration = Duration::from_millis(5);

/// Time from one follower's turn to the next: a pre-vote and a durable vote between near members.
const TURN: Duration = Duration::from_millis(25);

/// The silence after which the follower at `rank` starts a pre-vote.
///
/// `None` if overload or distance may delay messages by `delay_max`, and that is a large part of the lease: the silence then proves too
/// little, and the turns would overlap.
pub(crate) fn turn(lease: Duration, rank: usize, delay_max: Duration, round_trip: RoundTrip) -> Option<Duration> {
    let rank = u32::try_from(rank).ok()?;
    (delay_max <= lease / 2).then(|| lease + MARGIN + round_trip.extend(TURN, 1) * rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_take_turns_after_the_lease_unless_messages_are_slow() {
        let ms = Duration::from_millis;
        for (rank, delay_max, expected) in [(0, 0, Some(305)), (1, 150, Some(330)), (0, 151, None)] {
            assert_eq!(turn(ms(300), rank, ms(delay_max), RoundTrip::default()), expected.map(ms));
        }
    }
}
