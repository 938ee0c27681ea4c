//! Which jobs have written to an output, and what a snapshot knows of that.
//!
//! Jobs that start from each other's snapshots write to the same output, one after the other: each has a turn. The number of a checkpoint does not
//! tell their output apart, since all jobs that start from one savepoint count on from its number. So a turn has a number of its own, above those of
//! all turns of which its job has found output.
//!
//! ```text
//!   turn 1, job a   1 ── 2 ── 3 ── 4
//!   turn 2, job b        └─── 3 ── 4
//! ```
//!
//! The output says what was [`Written`], and a snapshot has its [`History`]. Once job b has written, a start from checkpoint 3 of job a finds turn 2 in
//! the output, which is not in the history of that checkpoint: the job would write records again that are there. The same is true of job b if somebody
//! has started from checkpoint 4 of job a and has committed what that has.

use std::fmt;
use std::str::FromStr;

use perennial::{Record, TaskContext};
use perennial_types::{ClusterId, JobId};

/// A job that writes to an output, and the how many-th it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(crate) struct Turn {
    /// Zero for a job of a version that did not count turns.
    number: u64,
    /// Its id, behind it that of its cluster: two clusters may have jobs with the same id.
    job: String,
}

impl Turn {
    /// The turn of a job that is the first to write.
    pub(crate) fn first(task: &TaskContext) -> Self {
        let cluster = task.cluster.map(|cluster| format!("-{cluster}")).unwrap_or_default();
        Self { number: 1, job: format!("{}{cluster}", task.job) }
    }

    /// The turn of a job that does not count any.
    pub(crate) fn uncounted(job: String) -> Self {
        Self { number: 0, job }
    }

    /// Whether the job does not count turns.
    #[cfg(any(feature = "kafka", feature = "mysql", feature = "postgres"))]
    pub(crate) fn is_uncounted(&self) -> bool {
        self.number == 0
    }

    /// The job, as no other is called.
    pub(crate) fn name(&self) -> &str {
        &self.job
    }

    /// The job, for people.
    pub(crate) fn job(&self) -> &str {
        self.job.split_once('-').map_or(&self.job, |(job, _)| job)
    }

    /// The same job behind another one.
    fn behind(&mut self, other: &Self) {
        self.number = self.number.max(other.number + u64::from(other.job != self.job));
    }
}

impl fmt::Display for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.number, self.job)
    }
}

impl FromStr for Turn {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (number, job) = text.split_once('-').ok_or(())?;
        let (id, cluster) = job.split_once('-').map_or((job, None), |(id, cluster)| (id, Some(cluster)));
        let is_job = id.parse::<JobId>().is_ok() && cluster.is_none_or(|cluster| cluster.parse::<ClusterId>().is_ok());
        let number = number.parse().map_err(drop)?;
        is_job.then(|| Self { number, job: job.to_owned() }).ok_or(())
    }
}

/// What a job has written to an output.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(crate) struct Written {
    pub(crate) turn: Turn,
    /// A checkpoint whose output is there.
    pub(crate) checkpoint: u64,
    /// Whether another job has gone on from this checkpoint and has dropped what later ones had prepared.
    pub(crate) is_end: bool,
}

/// How the text of an end begins.
const END: &str = "end-";

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{}", if self.is_end { END } else { "" }, self.checkpoint, self.turn)
    }
}

impl FromStr for Written {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (is_end, text) = text.strip_prefix(END).map_or((false, text), |text| (true, text));
        let (checkpoint, turn) = text.split_once('-').ok_or(())?;
        Ok(Self { turn: turn.parse()?, checkpoint: checkpoint.parse().map_err(drop)?, is_end })
    }
}

/// What a job knows of the output that was there before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(crate) struct History {
    pub(crate) turn: Turn,
    /// The snapshots to which the job goes back, oldest first. The first of them is of a job that has written, and the others are not. None once the
    /// job itself has written, or has accepted the output as it is: whatever had a lower turn then is known.
    before: Vec<Written>,
}

impl History {
    /// The history of a job that begins anew, or of another version.
    pub(crate) fn of(turn: Turn) -> Self {
        Self { turn, before: Vec::new() }
    }

    /// The same job when it starts from a checkpoint with another history, or goes on from its own.
    pub(crate) fn going_back_to(mut self, restored: &Self, checkpoint: u64) -> Self {
        self.turn.behind(&restored.turn);
        self.before.clone_from(&restored.before);
        if self.turn != restored.turn {
            self.before.push(Written { turn: restored.turn.clone(), checkpoint, is_end: false });
        }
        self
    }

    /// The job has found this.
    pub(crate) fn found(&mut self, written: &Written) {
        self.turn.behind(&written.turn);
    }

    /// The job has written, or accepts what is there.
    pub(crate) fn settle(&mut self) {
        self.before.clear();
    }

    /// Whether a checkpoint of this job knows nothing of what was written.
    pub(crate) fn misses(&self, checkpoint: u64, written: &Written) -> bool {
        let known = self.before.iter().rev().find(|known| known.turn == written.turn).map(|known| known.checkpoint);
        match known.or((written.turn == self.turn).then_some(checkpoint)) {
            known if written.is_end => known.is_some_and(|known| known > written.checkpoint),
            Some(known) => written.checkpoint > known,
            None => written.turn.number >= self.before.first().map_or(&self.turn, |first| &first.turn).number,
        }
    }
}

/// A [`History`] as version 1 of the sinks' notes has it: turn 2 of job `b`, started from checkpoint 5 of turn 1 of job `a`.
#[cfg(test)]
pub(crate) const HISTORY_V1: &[u8] =
    b"\x02\0\0\0\0\0\0\0\x01\0\0\0b\x01\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0a\x05\0\0\0\0\0\0\0\0";

#[cfg(test)]
mod tests {
    use perennial::RuntimeContext;

    use super::*;

    fn turn(job: u8, cluster: Option<u8>) -> Turn {
        let mut task = RuntimeContext::for_tests().task().clone();
        task.job = JobId::from_bytes([job; 16]);
        task.cluster = cluster.map(|cluster| ClusterId::from_bytes([cluster; 16]));
        Turn::first(&task)
    }

    fn written(of: &History, checkpoint: u64) -> Written {
        Written { turn: of.turn.clone(), checkpoint, is_end: false }
    }

    #[test]
    fn a_snapshot_knows_what_was_written_before_it() {
        let mut first = History::of(turn(1, Some(1)));
        first.settle();
        let next =
            [turn(2, Some(1)), turn(1, Some(2)), turn(3, None)].map(|job| History::of(job).going_back_to(&first, 5));
        for one in &next {
            assert!(!one.misses(7, &written(&first, 5)) && one.misses(7, &written(&first, 6)), "{one:?}");
            assert!(!one.misses(7, &written(one, 7)) && one.misses(7, &written(one, 8)));
            assert!(first.misses(9, &written(one, 6)));
            assert!(
                next.iter().all(|other| one == other || one.misses(7, &written(other, 6))),
                "they are no successors"
            );
        }
        // What a job without output had prepared is committed after others have gone on from the same place.
        let last = History::of(turn(4, None)).going_back_to(&next[0], 7);
        assert!(last.misses(8, &written(&next[1], 6)) && last.misses(8, &written(&next[0], 8)));
        assert!(!last.misses(8, &written(&next[0], 7)) && !last.misses(8, &written(&first, 5)));
        let end = Written { is_end: true, ..written(&first, 5) };
        assert!(first.misses(6, &end) && !first.misses(5, &end) && !last.misses(8, &end));
        // Once it has written, nobody has started from there.
        let mut settled = last.clone();
        settled.settle();
        assert!(next.iter().chain([&first]).all(|older| !settled.misses(8, &written(older, 9))), "{settled:?}");
        assert_eq!(settled.clone().going_back_to(&settled, 9), settled, "its own attempts are no others");
    }

    #[test]
    fn a_job_comes_behind_what_it_has_found() {
        let (old, mut new) = (History::of(turn(1, None)), History::of(turn(2, None)));
        new.found(&written(&old, 3));
        assert!(!new.misses(1, &written(&old, 9)) && old.misses(9, &written(&new, 1)));
        assert!(History::of(Turn::uncounted(old.turn.job().to_owned())).misses(9, &written(&old, 1)));
    }

    #[test]
    fn what_was_written_is_read_as_it_is_said() {
        for turn in [turn(7, None), turn(7, Some(9))] {
            let written = Written { turn, checkpoint: 12, is_end: false };
            let end = Written { is_end: true, ..written.clone() };
            assert_eq!(end.to_string().parse::<Written>(), Ok(end));
            assert_eq!(written.to_string().parse::<Written>(), Ok(written));
        }
        let id = "07070707070707070707070707070707";
        for text in ["", "1-2", "1-2-", "1-2-job", &format!("1-a-{id}"), &format!("2-{id}"), &format!("1-2-{id}-x")] {
            assert_eq!(text.parse::<Written>(), Err(()), "{text}");
        }
    }

    #[test]
    fn version_1_of_a_history_is_read() {
        let first = History::of(Turn { number: 1, job: "a".to_owned() });
        let second = History::of(Turn { number: 1, job: "b".to_owned() }).going_back_to(&first, 5);
        assert_eq!(crate::resumable::read_fixture::<History>(HISTORY_V1), second);
    }

    #[test]
    fn the_state_that_f8346b3_wrote_is_read() {
        let state: History = crate::resumable::read_fixture(include_bytes!("../fixtures/f8346b3-files.note"));
        assert_eq!(state.turn.job(), "f9d20f1ef65d616d02bc1665f4b2de7e");
    }
}
