//! Decides which files of a monitored directory are new.
//!
//! A path is read once. Splits name only a path, so reading its next file too could duplicate or lose records, depending on scans and
//! failovers. Such a file is reported instead.

use std::collections::BTreeMap;

use perennial::{Record, UserError};

use super::find::FoundFile;
use crate::migrate;

/// Shortest time between two warnings about changed files, and how many of them one warning names.
const WARNING_INTERVAL_MS: u64 = 10_000;
const WARNING_NAMES_MAX: usize = 10;

/// Version of what follows the names in an element of the state.
const DETAILS_VERSION: u8 = 1;

/// Of a file when it was read or last reported. `None` until a listing shows a file that was restored without one.
pub(crate) type Fingerprint = Option<u32>;

/// The files that were given to readers.
#[derive(Default)]
pub(super) struct SeenFiles {
    pub(super) files: BTreeMap<Vec<u8>, Fingerprint>,
    /// Those that have changed since the last warning. The state keeps their old fingerprints until then, so a restart loses no warning.
    changed: BTreeMap<Vec<u8>, Fingerprint>,
    warned_ms: i64,
}

impl SeenFiles {
    pub(super) fn insert(&mut self, file: FoundFile) {
        self.files.insert(file.path, Some(file.fingerprint));
    }

    /// Whether a listed file is to be read. One that has changed is kept for the next warning.
    pub(super) fn admit(&mut self, file: &FoundFile) -> bool {
        let Some(known) = self.files.get_mut(&file.path) else { return true };
        if *known.get_or_insert(file.fingerprint) != file.fingerprint {
            self.changed.insert(file.path.clone(), Some(file.fingerprint));
        }
        false
    }

    /// The warning about changed files, if one is due.
    pub(super) fn warning(&mut self, now_ms: i64) -> Option<String> {
        if self.changed.is_empty() || now_ms.abs_diff(self.warned_ms) < WARNING_INTERVAL_MS {
            return None;
        }
        let names: Vec<_> =
            self.changed.keys().take(WARNING_NAMES_MAX).map(|path| String::from_utf8_lossy(path)).collect();
        let warning = format!(
            "changed or replaced files are not read again ({} in all): {}. Rename a file to have it read",
            self.changed.len(),
            names.join(", ")
        );
        self.warned_ms = now_ms;
        self.files.append(&mut self.changed);
        Some(warning)
    }
}

/// Appends the fingerprints of the names in one element of the state.
pub(super) fn encode_details<'a>(files: impl Iterator<Item = &'a Fingerprint>, element: &mut Vec<u8>) {
    element.push(DETAILS_VERSION);
    files.for_each(|fingerprint| fingerprint.encode(element));
}

/// Reads what follows so many names.
pub(super) fn decode_details(rest: &[u8], count: usize) -> Result<Vec<Fingerprint>, UserError> {
    // The names are enough to read no file twice, so details of another version are left out.
    let Some(mut rest) = rest.strip_prefix(&[DETAILS_VERSION]) else { return Ok(migrate::fingerprints(count)) };
    (0..count).map(|_| Ok(Fingerprint::decode(&mut rest)?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_a_file_that_an_older_release_has_read_are_reported_at_intervals() {
        let mut seen = SeenFiles::default();
        seen.files.insert(b"orders".to_vec(), decode_details(&[], 1).unwrap()[0]);
        for (seconds, fingerprint, warns, stored) in
            [(100, 1, false, 1), (101, 2, true, 2), (102, 3, false, 2), (111, 3, true, 3), (200, 3, false, 3)]
        {
            assert!(!seen.admit(&FoundFile { path: b"orders".to_vec(), bytes: 1, fingerprint }));
            assert_eq!(seen.warning(seconds * 1000).is_some_and(|warning| warning.contains("orders")), warns);
            assert!(seen.files.values().eq([&Some(stored)]), "{seconds}");
        }
    }
}
