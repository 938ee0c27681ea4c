//! What a sink writes to.

use perennial::prelude::*;

/// Why a start may be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// What the job would write is there already.
    WrittenSince,
    /// What the snapshot counts on was given up in the meantime: it has timed out, or another job has gone on from an older snapshot.
    GivenUp,
}

impl Cause {
    /// Whether a message tells a user of this cause.
    pub(crate) fn is_in(self, message: &str) -> bool {
        let words: &[&str] = match self {
            Self::WrittenSince => &["would write again", "would be written again", "would be duplicated"],
            Self::GivenUp => &["are LOST", "may be missing", "would be missing"],
        };
        words.iter().any(|words| message.contains(words))
    }
}

/// A sink, with a place of this sequence's own that it writes to.
pub(crate) trait Target {
    /// Ends the stream in the sink. `accepts_loss`: the user has read that records are lost, and goes on without.
    fn write(&self, numbers: &DataStream<u64>, accepts_loss: bool);

    /// What a reader of committed data sees.
    fn committed(&mut self) -> Vec<u64>;

    /// Whoever writes has died. Returns whether it can be dropped and nothing of that comes here. Else it is left as it is.
    fn cut_off(&mut self) -> bool {
        true
    }

    /// It is later than all time-outs.
    fn wait(&mut self) {}

    /// It is so late that what has ended is forgotten.
    fn wait_long(&mut self) {
        self.wait();
    }

    /// Whether a record that is written again replaces itself.
    fn replaces(&self) -> bool {
        false
    }
}
