//! What may happen to a job.

use perennial::testing::stepped::Moment;

/// One thing that a user does, or that happens to the job. What makes no sense at the time changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    /// There are so many records more, and a job that runs writes them.
    Write(u64),
    Checkpoint,
    Savepoint,
    Stop {
        drain: bool,
    },
    Cancel,
    /// A task fails, and the job goes on from its newest checkpoint.
    Fail,
    /// All processes die at once.
    Die,
    /// All processes die while a snapshot is taken.
    DieInCheckpoint(Moment),
    DieInStop(Moment),
    /// The cluster comes back after its death, and goes on with its job.
    ComeBack,
    /// The same, but its metadata is that of an earlier time.
    ComeBackInTime,
    /// The cluster comes back without its metadata: the files of snapshots are all there is.
    Forget,
    Rescale(u32),
    /// Starts the job from a snapshot: the newest, or so many before.
    Start {
        back: usize,
        parallelism: u32,
        /// Whether the job has one operator more.
        changed: bool,
    },
    /// Nothing happens for longer than any time-out.
    Wait,
    /// Nothing happens for longer than servers remember what has ended.
    WaitLong,
}

/// Numbers from a seed.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % bound
    }

    fn moment(&mut self) -> Moment {
        [Moment::Taken, Moment::Complete, Moment::CommittedInPart][self.below(3) as usize]
    }
}

/// Where the job is when nothing is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Job {
    Runs,
    Ended,
    Dead,
}

/// A sequence from a seed. Most of its acts make sense where they come.
pub(crate) fn sequence(random: &mut Random) -> Vec<Act> {
    let mut acts = vec![Act::Start { back: 0, parallelism: 1 + random.below(3) as u32, changed: false }];
    let mut job = Job::Runs;
    for _ in 0..6 + random.below(15) {
        let act = match job {
            Job::Runs => while_it_runs(random),
            Job::Ended => while_there_is_none(random),
            Job::Dead => while_it_is_dead(random),
        };
        job = match act {
            Act::Stop { .. } | Act::Cancel | Act::Forget => Job::Ended,
            Act::Die | Act::DieInCheckpoint(_) | Act::DieInStop(_) => Job::Dead,
            Act::Start { .. } | Act::ComeBack | Act::ComeBackInTime => Job::Runs,
            _ => job,
        };
        acts.push(act);
    }
    acts
}

fn while_it_runs(random: &mut Random) -> Act {
    match random.below(32) {
        0..8 => Act::Write(1 + random.below(20)),
        8..13 => Act::Checkpoint,
        13..17 => Act::Savepoint,
        17..19 => Act::Stop { drain: random.below(2) == 0 },
        19..22 => Act::Cancel,
        22..25 => Act::Fail,
        25 => Act::Die,
        26..28 => Act::DieInCheckpoint(random.moment()),
        28 => Act::DieInStop(random.moment()),
        29..31 => Act::Rescale(1 + random.below(3) as u32),
        _ => Act::Wait,
    }
}

fn while_there_is_none(random: &mut Random) -> Act {
    match random.below(8) {
        0 => Act::Write(1 + random.below(20)),
        1 => Act::WaitLong,
        _ => Act::Start {
            back: if random.below(2) == 0 { 0 } else { random.below(4) as usize },
            parallelism: 1 + random.below(3) as u32,
            changed: random.below(3) == 0,
        },
    }
}

fn while_it_is_dead(random: &mut Random) -> Act {
    match random.below(8) {
        0 => Act::Write(1 + random.below(20)),
        1 => Act::Wait,
        2..4 => Act::Forget,
        4 => Act::ComeBackInTime,
        _ => Act::ComeBack,
    }
}
