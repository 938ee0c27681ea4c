//! Collects the files of all writers between two checkpoints.

use std::collections::BTreeMap;

use super::data_file::{DataFile, WrittenFile};

#[derive(Default)]
pub(super) struct PendingFiles {
    pub(super) files: Vec<DataFile>,
    /// What [`DataFile::layout`] refers to.
    pub(super) layouts: Vec<String>,
    /// The last round of each writer by its own count, and by the transaction's.
    rounds: BTreeMap<u32, (u32, u32)>,
}

impl PendingFiles {
    /// Writers have different keys, so their first rounds can share a snapshot, their second rounds the next, and so on.
    pub(super) fn add(&mut self, WrittenFile { file, layout, subtask }: WrittenFile) {
        let (own_round, round) = self.rounds.entry(subtask).or_insert((file.round, 0));
        if *own_round != file.round {
            (*own_round, *round) = (file.round, *round + 1);
        }
        let index = self.layouts.iter().position(|known| *known == layout).unwrap_or_else(|| {
            self.layouts.push(layout);
            self.layouts.len() - 1
        });
        self.files.push(DataFile { round: *round, layout: Some(index as u32), ..file });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rounds_of_each_writer_stay_in_order_and_start_at_zero() {
        let mut pending = PendingFiles::default();
        for (subtask, round, layout) in
            [(0, 7, "a"), (1, u32::MAX, "a"), (0, 7, "a"), (0, 9, "b"), (1, 0, "a"), (0, 10, "b")]
        {
            let file = DataFile { round, ..DataFile::default() };
            pending.add(WrittenFile { file, layout: layout.to_owned(), subtask });
        }
        let files = Vec::from_iter(pending.files.iter().map(|file| (file.round, file.layout.unwrap())));
        assert_eq!(files, [(0, 0), (0, 0), (0, 0), (1, 1), (1, 0), (2, 1)]);
        assert_eq!(pending.layouts, ["a", "b"]);
    }
}
