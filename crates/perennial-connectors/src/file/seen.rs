//! Decides when the files of a monitored directory are inspected, and remembers how much of each was given to readers.
//!
//! A file that is new or has changed waits until two listings show the same size and time. Waiting files keep the order of their last
//! changes: one whose last row is held back delays those behind it, because its row could otherwise be late or undo a newer change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use perennial::{Record, UserError};

use super::find::FoundFile;
use super::growth::{Candidate, Given, LAST_ROW_DELAY, Prefix};
use crate::migrate;

/// Versions of the two lists that follow the names in an element of the state.
const FINGERPRINTS_VERSION: u8 = 1;
const PREFIXES_VERSION: u8 = 1;

/// Of a file when all of it was given to readers. `None` while a part is held back.
pub(crate) type Fingerprint = Option<u32>;

/// What the state has for a path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Seen {
    fingerprint: Fingerprint,
    /// `None` if a release up to 0.1.5 has read the file. The first listing supplies it.
    prefix: Option<Prefix>,
}

/// A file with bytes that no reader has.
struct Waiting {
    file: FoundFile,
    /// The first listing with this size and time, and how old the file was then.
    listed: Instant,
    age: Duration,
    /// When it was found, or last inspected.
    inspected: Instant,
    has_changed: bool,
    /// Whether the last listing showed more bytes than the one before.
    has_grown: bool,
    /// How long it must be unchanged before its rest is inspected again.
    held_for: Duration,
    is_initial: bool,
}

#[derive(Default)]
pub(super) struct SeenFiles {
    /// The files of which readers have something.
    pub(super) files: BTreeMap<Vec<u8>, Seen>,
    waiting: BTreeMap<Vec<u8>, Waiting>,
    has_listed: bool,
}

impl SeenFiles {
    /// The files with another size or time than when a release up to 0.1.5 read them. Their state cannot tell an edit from a copy.
    pub(super) fn changed_without_prefix<'a>(&self, files: &'a [FoundFile]) -> Vec<&'a FoundFile> {
        let has_changed = |file: &&FoundFile| {
            let seen = self.files.get(&file.path).filter(|seen| seen.prefix.is_none());
            seen.and_then(|seen| seen.fingerprint).is_some_and(|old| old != file.fingerprint)
        };
        if self.has_listed { Vec::new() } else { files.iter().filter(has_changed).collect() }
    }

    /// Notes a listing. Returns the files that have disappeared while readers had only a part of them.
    pub(super) fn list(&mut self, files: Vec<FoundFile>, now: Instant) -> Vec<Vec<u8>> {
        let is_first = !std::mem::replace(&mut self.has_listed, true);
        let mut vanished = Vec::new();
        if is_first {
            let present = BTreeSet::from_iter(files.iter().map(|file| &file.path));
            for (path, seen) in self.files.iter_mut().filter(|(path, _)| !present.contains(path)) {
                vanished.extend(seen.is_partial().then(|| path.clone()));
                seen.prefix.get_or_insert(Prefix::UNKNOWN);
            }
        }
        let mut before = std::mem::take(&mut self.waiting);
        for file in files {
            let earlier = before.remove(&file.path);
            let is_read = |seen: &Seen| seen.prefix.is_some() && seen.fingerprint == Some(file.fingerprint);
            if self.files.get(&file.path).map_or(file.bytes == 0, is_read) {
                continue;
            }
            let waiting = match earlier {
                Some(earlier) if earlier.file.fingerprint == file.fingerprint => {
                    Waiting { has_grown: false, ..earlier }
                }
                // The file's time may be from another clock, so it does not count once the file is seen to change.
                earlier => Waiting {
                    listed: now,
                    age: if earlier.is_some() && file.age != Duration::MAX { Duration::ZERO } else { file.age },
                    inspected: earlier.as_ref().map_or(now, |earlier| earlier.inspected),
                    has_changed: earlier.is_some(),
                    has_grown: earlier.as_ref().is_some_and(|earlier| earlier.file.bytes < file.bytes),
                    held_for: Duration::ZERO,
                    is_initial: earlier.as_ref().map_or(is_first, |earlier| earlier.is_initial),
                    file,
                },
            };
            self.waiting.insert(waiting.file.path.clone(), waiting);
        }
        let given = |path: &Vec<u8>| self.files.get(path)?.prefix;
        let has_rest = |file: &FoundFile| given(&file.path).is_some_and(|prefix| prefix.bytes < file.bytes);
        vanished
            .extend(before.into_values().filter(|waiting| has_rest(&waiting.file)).map(|waiting| waiting.file.path));
        // If the job accepts the loss, later restores must not report it again.
        for path in &vanished {
            self.files.insert(path.clone(), Seen { fingerprint: None, prefix: Some(Prefix::UNKNOWN) });
        }
        vanished
    }

    /// The files to inspect after the listing at `now`, in order.
    pub(super) fn due(&self, now: Instant) -> Vec<Candidate> {
        let given = |waiting: &Waiting| {
            let seen = self.files.get(&waiting.file.path);
            seen.map_or(Given::Nothing, |seen| seen.prefix.map_or(Given::All, Given::Prefix))
        };
        let mut queue = Vec::from_iter(self.waiting.values());
        queue.sort_by_cached_key(|waiting| (given(waiting) != Given::All, waiting.listed));
        let quiet = |waiting: &Waiting| waiting.age.saturating_add(now.saturating_duration_since(waiting.listed));
        let candidate = |waiting: &Waiting| {
            let given = given(waiting);
            let is_settled = waiting.listed < now || waiting.age == Duration::MAX;
            // A log may never settle.
            let is_overdue = waiting.has_grown && now.saturating_duration_since(waiting.inspected) >= LAST_ROW_DELAY;
            (is_settled || is_overdue || given == Given::All).then(|| Candidate {
                file: waiting.file.clone(),
                quiet: quiet(waiting),
                given,
            })
        };
        queue.into_iter().take_while(|waiting| quiet(waiting) >= waiting.held_for).filter_map(candidate).collect()
    }

    /// Notes that readers have `prefix` of a file. If `held_for` is set, its rest waits until it has been unchanged for so long.
    pub(super) fn record(&mut self, file: &FoundFile, prefix: Prefix, held_for: Option<Duration>, now: Instant) {
        if prefix.bytes > 0 || self.files.contains_key(&file.path) {
            let fingerprint = held_for.is_none().then_some(file.fingerprint);
            self.files.insert(file.path.clone(), Seen { fingerprint, prefix: Some(prefix) });
        }
        match (held_for, self.waiting.get_mut(&file.path)) {
            (Some(held_for), Some(waiting)) => {
                (waiting.held_for, waiting.inspected) = (held_for, now);
                waiting.is_initial &= !waiting.has_changed;
            }
            _ => _ = self.waiting.remove(&file.path),
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether readers lack rows of the first listing.
    pub(super) fn has_initial_input(&self) -> bool {
        !self.has_listed || self.waiting.values().any(|waiting| waiting.is_initial)
    }
}

impl Seen {
    fn is_partial(self) -> bool {
        self.fingerprint.is_none() && self.prefix.is_some_and(|prefix| prefix != Prefix::UNKNOWN)
    }
}

/// Appends what is known about the names in one element of the state. Releases up to 0.1.5 read only the fingerprints.
pub(super) fn encode_details(files: &[Seen], element: &mut Vec<u8>) {
    element.push(FINGERPRINTS_VERSION);
    files.iter().for_each(|seen| seen.fingerprint.encode(element));
    element.push(PREFIXES_VERSION);
    files.iter().for_each(|seen| seen.prefix.encode(element));
}

/// Reads what follows so many names. The names are enough to read no file twice, so details of another version are left out.
pub(super) fn decode_details(rest: &[u8], count: usize) -> Result<Vec<Seen>, UserError> {
    let seen = |fingerprint| Seen { fingerprint, prefix: None };
    let Some(mut rest) = rest.strip_prefix(&[FINGERPRINTS_VERSION]) else {
        return Ok(migrate::fingerprints(count).into_iter().map(seen).collect());
    };
    let mut files = (0..count).map(|_| Fingerprint::decode(&mut rest).map(seen)).collect::<Result<Vec<_>, _>>()?;
    if let Some(mut rest) = rest.strip_prefix(&[PREFIXES_VERSION]) {
        for seen in &mut files {
            seen.prefix = Record::decode(&mut rest)?;
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(bytes: u64) -> Prefix {
        Prefix { bytes, checksum: 7, may_grow: true }
    }

    /// Lists files with these sizes, and returns the names of those that are due.
    fn due(seen: &mut SeenFiles, now: Instant, files: &[(&str, u64)]) -> String {
        let found = |(name, bytes): &(&str, u64)| FoundFile::new(name.as_bytes().to_vec(), *bytes, &[]);
        assert!(seen.list(files.iter().map(|file| found(file).aged(Duration::ZERO)).collect(), now).is_empty());
        seen.due(now).iter().map(|candidate| String::from_utf8_lossy(&candidate.file.path)).collect()
    }

    #[test]
    fn a_file_is_due_when_it_has_settled_or_has_grown_for_long() {
        let (mut seen, start) = (SeenFiles::default(), Instant::now());
        for (second, log, expected) in [(0, 1, ""), (1, 2, "b"), (9, 3, "b"), (10, 4, "ba")] {
            let files = [("a", log), ("b", 1), ("empty", 0)];
            assert_eq!(due(&mut seen, start + Duration::from_secs(second), &files), expected, "{second}");
        }
    }

    #[test]
    fn later_files_wait_for_a_row_that_is_held_back_unless_its_file_changes() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (second, bytes, expected) in [(9, 5, ""), (10, 5, "za"), (3, 6, "a")] {
            let mut seen = SeenFiles::default();
            due(&mut seen, at(0), &[("z", 5)]);
            assert_eq!(due(&mut seen, at(1), &[("a", 1), ("z", 5)]), "z");
            seen.record(&seen.due(at(1))[0].file, prefix(2), Some(LAST_ROW_DELAY), at(1));
            assert!(seen.has_initial_input());
            assert_eq!(due(&mut seen, at(second), &[("a", 1), ("z", bytes)]), expected, "{second}");
            let mut restored = SeenFiles { files: seen.files.clone(), ..SeenFiles::default() };
            assert_eq!(restored.list(Vec::new(), at(11)), [b"z"]);
            assert_eq!(seen.list(Vec::new(), at(11)), [b"z"]);
        }
    }

    #[test]
    fn prefixes_keep_their_bytes() {
        let files = [Seen { fingerprint: Some(5), prefix: Some(prefix(3)) }, Seen::default()];
        let stored = b"\x01\x01\x05\0\0\0\0\x01\x01\x03\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x01\0";
        let mut element = Vec::new();
        encode_details(&files, &mut element);
        assert_eq!(element, stored);
        assert_eq!(decode_details(stored, 2).unwrap(), files);
        let of_release = decode_details(&stored[..7], 2).unwrap();
        assert_eq!(of_release, [Seen { fingerprint: Some(5), prefix: None }, Seen::default()]);
    }
}
