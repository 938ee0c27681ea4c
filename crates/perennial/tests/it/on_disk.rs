//! For tests of state on disk.

use std::path::Path;
use std::time::Duration;

use perennial::prelude::*;

/// Whether a file at or below this path has these bytes.
pub(crate) fn has_file_with(path: &Path, wanted: &[u8]) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_file_with(&entry.path(), wanted)),
        Err(_) => std::fs::read(path).is_ok_and(|bytes| bytes.windows(wanted.len()).any(|word| word == wanted)),
    }
}

/// Counts up to a number, and ends or waits there.
pub(crate) struct Numbers {
    pub(crate) next: u64,
    pub(crate) until: u64,
    pub(crate) ends: bool,
}

impl SourceReader<u64> for Numbers {
    fn poll(&mut self, out: &mut Vec<u64>, max: usize) -> Result<SourceStatus, UserError> {
        let end = self.until.min(self.next + max.min(256) as u64);
        out.extend(std::mem::replace(&mut self.next, end)..end);
        Ok(match self.ends {
            _ if end < self.until => SourceStatus::More,
            true => SourceStatus::Finished,
            false => SourceStatus::Wait(Duration::from_millis(10)),
        })
    }

    fn snapshot(&mut self) -> Result<Vec<Vec<u8>>, UserError> {
        Ok(vec![self.next.to_le_bytes().to_vec()])
    }

    fn restore(&mut self, splits: Vec<Vec<u8>>) -> Result<(), UserError> {
        self.next = u64::from_le_bytes(splits.concat().as_slice().try_into()?);
        Ok(())
    }
}
