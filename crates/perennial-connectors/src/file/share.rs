//! Reads a subtask's share of the files, in the order of their discovery.
//!
//! A subtask reads its splits one after the other, under one watermark. After a rescale it has splits of several earlier subtasks, which
//! were at different event times. The splits of each form a *sequence* with its own watermark, which holds event time back until the
//! sequence is read. A rescale therefore makes no row late.

use std::collections::{BTreeMap, HashMap, VecDeque};

use perennial::{CheckpointId, Record, RuntimeContext, Source, SourceOutput, SourceStatus, UserError};
use perennial_types::layout::{decoded, encoded};
use xxhash_rust::xxh3::xxh3_64;

use super::find::Split;
use super::version::{Listing, Version, Versions};

/// How a bounded source divides its files.
#[derive(Clone, Copy)]
pub(super) struct Sharing {
    /// Files are cut only at multiples of this.
    pub(super) block_bytes: u64,
    pub(super) watermarks_per_file: bool,
}

/// Where a split stands among those of all subtasks.
#[derive(Clone, Copy)]
struct Order {
    /// Rises in the order of discovery.
    number: u64,
    sequence: u64,
}

/// For each split of a subtask: the hash of its encoding, its number and its sequence.
type StoredOrder = Vec<(u64, u64, u64)>;

/// Gives a reader its splits, one sequence at a time. The reader reads them in that order.
pub(super) struct ShareReader<R> {
    reader: R,
    /// `None` if the splits come from an enumerator.
    sharing: Option<Sharing>,
    /// The share of a job that starts without state, until `open`.
    initial: Vec<Split>,
    /// By the hash of each split, until `open`. Sequences are told apart by their subtask.
    restored: HashMap<u64, (u64, (usize, u64))>,
    /// Of a bounded source, until `open`.
    listing: Option<Listing>,
    /// By the hash of each split, until `open`.
    restored_versions: HashMap<u64, Version>,
    versions: Option<Versions>,
    /// The sequence that is being read, and the numbers of the splits that `reader` may not have finished.
    sequence: u64,
    given: VecDeque<u64>,
    withheld: VecDeque<(Split, Order)>,
    /// The number of withheld splits in each sequence that has some.
    withheld_counts: BTreeMap<u64, usize>,
    has_new_sequences: bool,
    next_number: u64,
    /// Of the last snapshot.
    stored: StoredOrder,
    /// The versions of the same splits, which a bounded source stores after their order.
    stored_versions: Option<Vec<Option<Version>>>,
}

impl<R> ShareReader<R> {
    /// Reads files that were there when the job started.
    pub(super) fn new(reader: R, splits: Vec<Split>, sharing: Sharing, listing: Listing) -> Self {
        let versions = Some(listing.versions());
        Self { sharing: Some(sharing), initial: splits, versions, listing: Some(listing), ..Self::enumerated(reader) }
    }

    /// Reads the splits that an enumerator finds.
    pub(super) fn enumerated(reader: R) -> Self {
        Self {
            reader,
            sharing: None,
            initial: Vec::new(),
            restored: HashMap::new(),
            listing: None,
            restored_versions: HashMap::new(),
            versions: None,
            sequence: 0,
            given: VecDeque::new(),
            withheld: VecDeque::new(),
            withheld_counts: BTreeMap::new(),
            has_new_sequences: true,
            next_number: 0,
            stored: Vec::new(),
            stored_versions: None,
        }
    }

    fn has_watermarks_per_file(&self) -> bool {
        self.sharing.is_some_and(|sharing| sharing.watermarks_per_file)
    }

    fn withhold(&mut self, split: Split, order: Order) {
        *self.withheld_counts.entry(order.sequence).or_default() += 1;
        self.withheld.push_back((split, order));
    }

    /// The current sequence, and those that wait for their turn.
    fn sequences(&self) -> impl Iterator<Item = u64> {
        let others = self.withheld_counts.keys().copied().filter(|sequence| *sequence != self.sequence);
        std::iter::once(self.sequence).chain(others)
    }

    /// Sorts restored splits by discovery. `None` if the checkpoint does not have their order.
    fn sorted(&self, splits: &[Split]) -> Option<Vec<(Split, Order)>> {
        let known = splits.iter().map(|split| Some((*self.restored.get(&hash(split))?, split.clone())));
        let mut known: Vec<_> = known.collect::<Option<_>>()?;
        known.sort_by_key(|(order, _)| *order);
        let mut sequences = HashMap::new();
        let renumber = |((number, sequence), split)| {
            let next = sequences.len() as u64;
            (split, Order { number, sequence: *sequences.entry(sequence).or_insert(next) })
        };
        Some(known.into_iter().map(renumber).collect())
    }
}

fn hash(split: &Split) -> u64 {
    xxh3_64(&encoded(split))
}

/// Numbers splits as they stand, from `first` on. Those from the index `second_sequence` on get their own watermark.
fn numbered(splits: Vec<Split>, first: u64, second_sequence: Option<usize>) -> Vec<(Split, Order)> {
    let order = |index: usize| Order {
        number: first + index as u64,
        sequence: second_sequence.is_some_and(|start| index >= start).into(),
    };
    splits.into_iter().enumerate().map(|(index, split)| (split, order(index))).collect()
}

/// Releases up to 0.1.5 stored no order. Where names fall, a rescale has probably joined the splits of two subtasks.
fn last_descent(splits: &[Split]) -> Option<usize> {
    let falls = |(before, split): (&Split, &Split)| (&split.path, split.start) < (&before.path, before.start);
    splits.iter().zip(splits.iter().skip(1)).rposition(falls).map(|index| index + 1)
}

impl<T, R: Source<T, Split = Split>> Source<T> for ShareReader<R> {
    type Split = Split;

    fn restore_split_order(&mut self, orders: Vec<Vec<u8>>) -> Result<(), UserError> {
        for (subtask, order) in orders.iter().enumerate() {
            let mut rest = order.as_slice();
            let order = StoredOrder::decode(&mut rest)?;
            if !rest.is_empty() {
                let versions = order.iter().zip(decoded::<Vec<Option<Version>>>(rest)?);
                self.restored_versions.extend(versions.filter_map(|((hash, ..), version)| Some((*hash, version?))));
            }
            for (hash, number, sequence) in order {
                self.restored.insert(hash, (number, (subtask, sequence)));
                self.next_number = self.next_number.max(number.saturating_add(1));
            }
        }
        Ok(())
    }

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<Split>>) -> Result<(), UserError> {
        // The shares of a bounded source follow each other in the order of the subtasks.
        let first = if self.sharing.is_some() { u64::from(context.subtask()) << 32 } else { 0 };
        let mut splits = match restored {
            None => numbered(std::mem::take(&mut self.initial), first, None),
            Some(splits) => self.sorted(&splits).unwrap_or_else(|| {
                let descent = last_descent(&splits);
                numbered(splits, first, descent)
            }),
        };
        (self.initial, self.restored) = (Vec::new(), HashMap::new());
        let stored = std::mem::take(&mut self.restored_versions);
        if let Some(listing) = self.listing.take() {
            for (split, _) in &mut splits {
                let version = stored.get(&hash(split)).copied();
                listing.pin(split, version, context)?;
            }
        }
        // An unread split holds the watermark back, so only the last file needs its own.
        if self.has_watermarks_per_file() {
            splits.iter_mut().rev().enumerate().for_each(|(index, (_, order))| order.sequence = (index == 0).into());
        }
        for (split, order) in splits {
            self.next_number = self.next_number.max(order.number.saturating_add(1));
            self.withhold(split, order);
        }
        self.reader.open(context, Some(Vec::new()))
    }

    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError> {
        if let Some((_, next)) = self.withheld.front().filter(|_| self.given.is_empty()) {
            self.has_new_sequences |=
                next.sequence != self.sequence && !self.withheld_counts.contains_key(&self.sequence);
            self.sequence = next.sequence;
        }
        let sequence = self.sequence;
        let count = self.withheld.iter().take_while(|(_, order)| order.sequence == sequence).count();
        for (split, order) in self.withheld.drain(..count) {
            self.given.push_back(order.number);
            self.reader.add_split(split)?;
        }
        match self.withheld_counts.get_mut(&sequence) {
            Some(left) if *left > count => *left -= count,
            _ => _ = self.withheld_counts.remove(&sequence),
        }
        if std::mem::take(&mut self.has_new_sequences) {
            out.set_splits(self.sequences());
        }
        out.from_split(sequence);
        let status = self.reader.poll(out)?;
        if status != SourceStatus::Finished {
            return Ok(status);
        }
        self.given.clear();
        Ok(if self.withheld.is_empty() { SourceStatus::Finished } else { SourceStatus::More })
    }

    fn add_split(&mut self, split: Split) -> Result<(), UserError> {
        let sequence = self.withheld.back().map_or(self.sequence, |(_, last)| last.sequence);
        let number = self.next_number;
        // The enumerator gives each split to the reader that has got the fewest bytes, so that count rises in the order of discovery.
        self.next_number = number.saturating_add(split.weight().max(1));
        self.withhold(split, Order { number, sequence });
        Ok(())
    }

    fn backlog(&self) -> Vec<u64> {
        if self.given.is_empty() && self.withheld.is_empty() { Vec::new() } else { self.sequences().collect() }
    }

    /// A sequence cannot be passed over, so one that is ahead is read on until the others have their turn.
    fn pause_splits(&mut self, _: &[u64]) -> bool {
        !self.has_watermarks_per_file()
    }

    fn has_initial_input(&self) -> bool {
        self.sharing.is_some()
    }

    fn snapshot(&mut self, checkpoint: CheckpointId) -> Result<Vec<Split>, UserError> {
        let mut splits = self.reader.snapshot(checkpoint)?;
        let unread = self.given.iter().skip(self.given.len().saturating_sub(splits.len()));
        let unread = unread.map(|number| Order { number: *number, sequence: self.sequence });
        let orders = unread.chain(self.withheld.iter().map(|(_, order)| *order));
        splits.extend(self.withheld.iter().map(|(split, _)| split.clone()));
        self.stored =
            splits.iter().zip(orders).map(|(split, order)| (hash(split), order.number, order.sequence)).collect();
        self.stored_versions =
            self.versions.as_ref().map(|versions| splits.iter().map(|split| versions.of(split)).collect());
        Ok(splits)
    }

    fn split_order(&self) -> Option<Vec<u8>> {
        let mut bytes = (!self.stored.is_empty()).then(|| encoded(&self.stored))?;
        self.stored_versions.iter().for_each(|versions| versions.encode(&mut bytes));
        Some(bytes)
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Emits the name of one split at each poll.
    #[derive(Default)]
    struct Names(VecDeque<Split>);

    impl Source<u8> for Names {
        type Split = Split;

        fn open(&mut self, _: &RuntimeContext, _: Option<Vec<Split>>) -> Result<(), UserError> {
            Ok(())
        }

        fn poll(&mut self, out: &mut SourceOutput<u8>) -> Result<SourceStatus, UserError> {
            out.records().extend(self.0.pop_front().map(|split| split.path[0]));
            Ok(if self.0.is_empty() { SourceStatus::Finished } else { SourceStatus::More })
        }

        fn add_split(&mut self, split: Split) -> Result<(), UserError> {
            self.0.push_back(split);
            Ok(())
        }

        fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<Split>, UserError> {
            Ok(self.0.iter().cloned().collect())
        }
    }

    fn splits(names: &str) -> Vec<Split> {
        names.bytes().map(|name| Split { path: vec![name], start: 0, end: 10 }).collect()
    }

    /// The state of a reader that has got these files, and read so many.
    fn state(names: &str, read: usize) -> (Vec<Split>, Vec<u8>) {
        let mut reader = ShareReader::enumerated(Names::default());
        reader.open(&RuntimeContext::for_tests(), None).unwrap();
        splits(names).into_iter().for_each(|split| reader.add_split(split).unwrap());
        (0..read).for_each(|_| _ = reader.poll(&mut SourceOutput::new(1)).unwrap());
        (reader.snapshot(CheckpointId(1)).unwrap(), reader.split_order().unwrap())
    }

    /// Each file of a restored reader, with the number of watermarks that count while it is read.
    fn read(splits: Vec<Split>, orders: Vec<Vec<u8>>) -> String {
        let mut reader = ShareReader::enumerated(Names::default());
        reader.restore_split_order(orders).unwrap();
        reader.open(&RuntimeContext::for_tests(), Some(splits)).unwrap();
        let mut read = String::new();
        loop {
            let mut out = SourceOutput::new(1);
            let status = reader.poll(&mut out).unwrap();
            read += &format!("{}{} ", char::from(out.records()[0]), reader.sequences().count());
            if status == SourceStatus::Finished {
                return read;
            }
        }
    }

    #[test]
    fn restored_splits_are_read_in_the_order_of_discovery_and_hold_the_watermark() {
        // Found in the order z, y, x, w, v, u.
        let ((first, of_first), (second, of_second)) = (state("zxv", 1), state("ywu", 0));
        assert_eq!(read([first, second].concat(), vec![of_first, of_second]), "y2 x2 w2 v2 u1 ");
    }

    #[test]
    fn splits_without_an_order_keep_theirs_and_the_last_reader_holds_the_watermark() {
        assert_eq!(read(splits("acebd"), Vec::new()), "a2 c2 e2 b1 d1 ");
        assert_eq!(read(splits("abc"), Vec::new()), "a1 b1 c1 ");
    }

    #[test]
    fn the_order_of_splits_keeps_its_bytes() {
        let encoded_split = [&[1, 0, 0, 0, b'b'][..], &0_u64.to_le_bytes(), &10_u64.to_le_bytes()].concat();
        let numbers = [xxh3_64(&encoded_split), 10, 0].map(u64::to_le_bytes);
        assert_eq!(state("ab", 1).1, [&[1, 0, 0, 0][..], numbers.as_flattened()].concat());
    }
}
