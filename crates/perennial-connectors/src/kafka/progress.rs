//! How many records the subtasks of a sink have written.
//!
//! Each transaction comes with a note in Kafka: how many records its subtask has written up to this transaction, and which job it is of. Kafka
//! keeps the note if and only if the transaction is committed. Checkpoints have the same. So a subtask that begins with a checkpoint can tell
//! whether a transaction of this checkpoint was committed, how many records were written since, and whether another job has written.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial::Record;
use perennial_kafka::producer::{NotePlace, notes};
use perennial_kafka::{Cluster, Error};

use crate::resumable::SinkState;
use crate::turn::{History, Written};

/// Numbers of records, by the subtask that has written them.
pub(super) type Counts = BTreeMap<u32, u64>;

/// What Kafka has of a sink.
#[derive(Debug, Default)]
pub(super) struct Notes {
    pub(super) counts: Counts,
    /// Who has committed the last transaction of each subtask, and how many records it has.
    pub(super) last: Vec<(Written, u64)>,
}

impl Notes {
    /// Adds the notes of another group of the same sink. A transaction may have its note in both.
    pub(super) fn merge(&mut self, mut other: Self) {
        raise(&mut self.counts, &other.counts);
        other.last.retain(|note| !self.last.contains(note));
        self.last.append(&mut other.last);
    }
}

fn raise(counts: &mut Counts, to: &Counts) {
    for (subtask, total) in to {
        let known = counts.entry(*subtask).or_default();
        *known = (*known).max(*total);
    }
}

/// Where Kafka keeps the notes of a sink.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(super) struct Board {
    /// Consumer group of the first subtasks: each partition has room for the note of one subtask.
    pub(super) group: String,
    pub(super) topic: String,
    /// How many partitions are used. Zero: there are no notes.
    pub(super) partitions: u32,
}

impl Board {
    fn group(&self, row: u32) -> String {
        if row == 0 { self.group.clone() } else { format!("{}-{row}", self.group) }
    }

    /// Where the note of a subtask is, if there are any.
    pub(super) fn place(&self, subtask: u32) -> Option<NotePlace> {
        let (row, partition) = (subtask.checked_div(self.partitions)?, subtask.checked_rem(self.partitions)?);
        Some(NotePlace { group: self.group(row), topic: self.topic.clone(), partition: partition.try_into().ok()? })
    }

    /// What Kafka has, for so many subtasks at least.
    pub(super) fn read(&self, cluster: &mut Cluster, patience: Duration, subtasks: u32) -> Result<Notes, Error> {
        let mut read = Notes::default();
        let partitions = i32::try_from(self.partitions).unwrap_or(i32::MAX);
        for (row, first) in (0..).zip((0..u32::MAX).step_by(self.partitions.max(1) as usize)) {
            let found = notes(cluster, patience, &self.group(row), &self.topic, partitions)?;
            if found.is_empty() && first + self.partitions >= subtasks {
                break;
            }
            for (at, text) in found {
                if let (Some((total, by, records)), Ok(at)) = (Share::noted(&text), u32::try_from(at)) {
                    read.counts.insert(first + at, total);
                    read.last.push((by, records));
                }
            }
        }
        Ok(read)
    }
}

/// A transaction that a checkpoint has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub(super) struct Share {
    /// Who has written it.
    pub(super) subtask: u32,
    pub(super) records: u64,
    /// Records of this subtask up to the end of the transaction.
    total: u64,
    /// Whether the transaction has a note of that.
    pub(super) is_noted: bool,
}

impl Share {
    /// The text that Kafka keeps with the transaction.
    pub(super) fn note(&self, by: &Written) -> String {
        format!("{} {by} {}", self.total, self.records)
    }

    /// Total, writer and records of a note. The records are 0 if the note does not name them.
    fn noted(text: &str) -> Option<(u64, Written, u64)> {
        let mut words = text.split(' ');
        let (total, by) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some((total, by, words.next().map_or(Ok(0), str::parse).ok()?))
    }
}

/// What a checkpoint has of one subtask, for all subtasks that go on from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(super) struct Memo {
    /// How the names of its transactions begin.
    pub(super) names: String,
    pub(super) history: History,
    pub(super) board: Board,
    /// Whether the job stops with the checkpoint, or its input has ended.
    pub(super) is_last: bool,
    subtask: u32,
    parallelism: u32,
    /// Records in transactions up to the checkpoint.
    written: Counts,
    /// The transactions that may still have to be committed, by name.
    prepared: BTreeMap<String, Share>,
}

impl SinkState for Memo {
    fn history(&self) -> &History {
        &self.history
    }
}

/// What became of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Committed,
    Aborted,
    Unknown,
}

/// Counts records.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) board: Board,
    /// Whether nothing is to follow the last checkpoint.
    pub(super) is_last: bool,
    subtask: u32,
    parallelism: u32,
    /// What the restored checkpoint has, and this subtask has written since.
    written: Counts,
    /// Records in the open transaction.
    open: u64,
    prepared: BTreeMap<String, Share>,
    /// What the restored checkpoint has of all subtasks.
    restored: BTreeMap<String, Share>,
    /// Subtasks that had not finished in the restored checkpoint, and how many there were in all.
    taken: (Vec<u32>, u32),
}

impl Progress {
    /// Goes on from a checkpoint, or from nothing.
    pub(super) fn new(memos: Vec<Memo>, subtask: u32, parallelism: u32) -> Self {
        let mut progress = Self { subtask, parallelism, ..Self::default() };
        for memo in memos {
            if memo.board.partitions >= progress.board.partitions {
                progress.board = memo.board;
            }
            progress.written.extend(memo.written);
            progress.restored.extend(memo.prepared);
            progress.taken.0.push(memo.subtask);
            progress.taken.1 = memo.parallelism;
        }
        progress
    }

    /// Finds the notes beside a topic. Another one than before has nothing of what was written so far.
    pub(super) fn write_to(&mut self, topic: &str, partitions: u32) {
        if self.board.topic != topic {
            self.written.clear();
        }
        (self.board.topic, self.board.partitions) = (topic.to_owned(), partitions);
    }

    /// Records were written to the open transaction.
    pub(super) fn write(&mut self, records: usize) {
        self.open += records as u64;
    }

    /// The open transaction is whole. Returns the numbers for its note.
    pub(super) fn prepare(&mut self, name: &str) -> Share {
        let records = std::mem::take(&mut self.open);
        let total = self.written.entry(self.subtask).or_default();
        *total += records;
        let share = Share { subtask: self.subtask, records, total: *total, is_noted: false };
        self.prepared.insert(name.to_owned(), share);
        share
    }

    /// The transaction has its note.
    pub(super) fn noted(&mut self, name: &str) {
        self.prepared.entry(name.to_owned()).and_modify(|share| share.is_noted = true);
    }

    pub(super) fn committed(&mut self, name: &str) {
        self.prepared.remove(name);
    }

    /// A transaction of this attempt or of the restored checkpoint.
    pub(super) fn share(&self, name: &str) -> Option<&Share> {
        self.prepared.get(name).or_else(|| self.restored.get(name))
    }

    /// The names of the transactions with notes that the restored checkpoint has, of all subtasks.
    pub(super) fn restored_with_notes(&self) -> impl Iterator<Item = &String> {
        self.restored.iter().filter(|(_, share)| share.is_noted).map(|(name, _)| name)
    }

    /// What notes say of a transaction that Kafka does not commit any more.
    pub(super) fn fate(&self, name: &str, notes: &Counts) -> Fate {
        let Some(share) = self.share(name).filter(|share| share.is_noted) else { return Fate::Unknown };
        match notes.get(&share.subtask) {
            Some(total) if *total >= share.total => Fate::Committed,
            Some(_) => Fate::Aborted,
            // In a group without members each offset expires on its own, so notes of other subtasks prove nothing.
            None => Fate::Unknown,
        }
    }

    /// How many records were written after the restored checkpoint. `None`: Kafka has no notes, although the checkpoint counts on some.
    pub(super) fn written_since(&self, notes: &Counts) -> Option<u64> {
        if notes.is_empty() && self.written.values().any(|total| *total > 0) {
            return None;
        }
        let (taken, parallelism) = &self.taken;
        let since = notes.iter().map(|(subtask, total)| match self.written.get(subtask) {
            Some(known) => total.saturating_sub(*known),
            // Nobody kept the number of a subtask that had finished.
            None if subtask.checked_rem(*parallelism).is_none_or(|keeper| !taken.contains(&keeper)) => 0,
            None => *total,
        });
        Some(since.sum())
    }

    /// Goes on from what Kafka has, although that is more than the checkpoint has.
    pub(super) fn catch_up(&mut self, notes: &Counts) {
        raise(&mut self.written, notes);
    }

    /// Zero without restored state.
    pub(super) fn restored_parallelism(&self) -> u32 {
        self.taken.1
    }

    /// What the next checkpoint has of this subtask. Of subtasks that are there no more, one keeps the numbers.
    pub(super) fn memo(&self, names: &str, history: &History) -> Memo {
        let Self { subtask, parallelism, .. } = *self;
        let kept = self.written.iter().filter(|(of, _)| of.checked_rem(parallelism) == Some(subtask));
        Memo {
            names: names.to_owned(),
            history: history.clone(),
            board: self.board.clone(),
            is_last: self.is_last,
            subtask,
            parallelism,
            written: kept.map(|(subtask, total)| (*subtask, *total)).collect(),
            prepared: self.prepared.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;

    fn board() -> Board {
        Board { group: "sink".to_owned(), topic: "t".to_owned(), partitions: 2 }
    }

    #[test]
    fn each_subtask_has_a_place_of_its_own() {
        let places = [0, 1, 2, 5].map(|subtask| board().place(subtask).map(|place| (place.group, place.partition)));
        let expect = [("sink", 0), ("sink", 1), ("sink-1", 0), ("sink-2", 1)];
        assert_eq!(places, expect.map(|(group, partition)| Some((group.to_owned(), partition))));
        assert_eq!(Board::default().place(0), None);
    }

    /// What the subtasks of one run do, with what Kafka has of them.
    struct Run {
        subtasks: Vec<Progress>,
        notes: Counts,
        transactions: u32,
    }

    impl Run {
        fn new(memos: &[Memo], notes: Counts, parallelism: u32) -> Self {
            let subtasks = (0..parallelism).map(|subtask| {
                let mut progress = Progress::new(memos.to_vec(), subtask, parallelism);
                progress.board = board();
                progress
            });
            Self { subtasks: subtasks.collect(), notes, transactions: 0 }
        }

        /// Writes and commits in all subtasks, and returns what the checkpoint has.
        fn checkpoint(&mut self, records: &[usize], commits: bool) -> Vec<Memo> {
            let mut memos = Vec::new();
            for (subtask, records) in self.subtasks.iter_mut().zip(records.iter().cycle()) {
                self.transactions += 1;
                let name = format!("{}-{}", subtask.subtask, self.transactions);
                subtask.write(*records);
                let total = subtask.prepare(&name).total;
                subtask.noted(&name);
                memos.push(subtask.memo("sink", &History::default()));
                if commits {
                    self.notes.insert(subtask.subtask, total);
                    subtask.committed(&name);
                }
            }
            memos
        }
    }

    proptest! {
        #![proptest_config(seeded(256))]

        /// Whoever begins with any of the checkpoints, at any parallelism, knows exactly how many records were written since.
        #[test]
        fn what_was_written_since_a_checkpoint_is_known(
            steps in prop::collection::vec((1u32..6, prop::collection::vec(0usize..50, 1..6)), 1..12),
            restores in prop::collection::vec(any::<bool>(), 12),
        ) {
            let mut run = Run::new(&[], Counts::new(), 3);
            let (mut taken, mut total) = (Vec::<(Vec<Memo>, u64)>::new(), 0);
            for ((parallelism, records), restores) in steps.into_iter().zip(restores) {
                if let (true, Some((newest, _))) = (restores, taken.last()) {
                    run = Run::new(newest, run.notes, parallelism);
                }
                let memos = run.checkpoint(&records, true);
                total += (0..run.subtasks.len()).map(|at| records[at % records.len()] as u64).sum::<u64>();
                taken.push((memos, total));
            }
            for (memos, before) in taken {
                let since = Progress::new(memos, 0, 1).written_since(&run.notes);
                prop_assert_eq!(since, Some(total - before));
            }
        }
    }

    #[test]
    fn notes_tell_what_became_of_a_transaction() {
        let mut run = Run::new(&[], Counts::new(), 2);
        run.checkpoint(&[5, 7], true);
        let memos = run.checkpoint(&[3, 4], false);
        let names = ["0-3", "1-4", "other"];
        let mut restored = Progress::new(memos, 0, 1);
        assert_eq!(names.map(|name| restored.share(name).map(|share| share.records)), [Some(3), Some(4), None]);
        let fates = |notes: &Counts| names.map(|name| restored.fate(name, notes));
        assert_eq!(fates(&Counts::from([(0, 8), (1, 7)])), [Fate::Committed, Fate::Aborted, Fate::Unknown]);
        assert_eq!(fates(&Counts::new()), [Fate::Unknown; 3]);
        assert_eq!(restored.written_since(&Counts::new()), None, "all notes have expired");
        restored.catch_up(&Counts::from([(0, 20)]));
        assert_eq!(restored.written_since(&Counts::from([(0, 21), (1, 11)])), Some(1));
    }

    #[test]
    fn an_expired_note_does_not_mean_an_aborted_transaction() {
        let memos = Run::new(&[], Counts::new(), 2).checkpoint(&[5, 7], true);
        assert_eq!(Progress::new(memos, 0, 2).fate("0-1", &Counts::from([(1, 7)])), Fate::Unknown);
    }

    #[test]
    fn a_subtask_that_had_finished_is_no_news() {
        let mut run = Run::new(&[], Counts::new(), 2);
        run.checkpoint(&[5, 7], true);
        let memos = run.checkpoint(&[1, 0], true);
        assert_eq!(Progress::new(memos[..1].to_vec(), 0, 2).written_since(&run.notes), Some(0));
    }

    #[test]
    fn version_1_of_a_memo_is_read() {
        use perennial_types::layout::decoded;

        use crate::turn::HISTORY_V1;

        let board = b"\x01\0\0\0g\x01\0\0\0t\x03\0\0\0";
        let subtask = b"\x01\x04\0\0\0\x06\0\0\0";
        let written = b"\x01\0\0\0\x04\0\0\0\x09\0\0\0\0\0\0\0";
        let prepared = b"\x01\0\0\0\x01\0\0\0x\x04\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x01";
        let bytes = [&b"\x01\0\0\0n"[..], HISTORY_V1, board, subtask, written, prepared].concat();
        let expected = Memo {
            names: "n".to_owned(),
            history: decoded(HISTORY_V1).unwrap(),
            board: Board { group: "g".to_owned(), topic: "t".to_owned(), partitions: 3 },
            is_last: true,
            subtask: 4,
            parallelism: 6,
            written: [(4, 9)].into(),
            prepared: [("x".to_owned(), Share { subtask: 4, records: 7, total: 9, is_noted: true })].into(),
        };
        assert_eq!(decoded::<Memo>(&bytes).unwrap(), expected);
    }

    #[test]
    fn the_state_that_f8346b3_wrote_is_read() {
        let state: Memo = crate::resumable::read_fixture(include_bytes!("../../fixtures/f8346b3-kafka.note"));
        assert_eq!((state.board.topic.as_str(), state.written[&0], state.prepared.len()), ("out", 104, 1));
    }
}
