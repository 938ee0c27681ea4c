//! What parts are called.
//!
//! A finished part is `{prefix}-{subtask}-{checkpoint}-{counter}{suffix}` in the directory of its bucket: the how many-th part of the subtask
//! that has first been in this checkpoint. Files that are not finished are hidden, and all in the sink's directory, so that one
//! look finds what the dead have left, however many buckets there are.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

use perennial::Record;

use super::bucket_path::shorten;
use crate::turn::Written;

/// What the names of hidden files begin with that say something of a sink's directory.
pub(super) const MARK: &str = ".perennial-sink-";

/// The end of those that say what jobs have written. Whoever reads all objects `*.gz` of a bucket gets none of them.
const WRITTEN: &str = ".written";

/// What the names of parts begin and end with. Flink's `OutputFileConfig`.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(crate) struct PartNames {
    pub(super) prefix: String,
    pub(super) suffix: String,
}

impl Default for PartNames {
    fn default() -> Self {
        Self { prefix: "part".to_owned(), suffix: String::new() }
    }
}

/// A part that is in a checkpoint. Its first number, its counter and its attempt never change, and no other has them.
///
/// An attempt is known by [`attempt_of`] a job: jobs that start from the same savepoint count their checkpoints alike.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(crate) struct Part {
    pub(crate) subtask: u32,
    pub(crate) attempt: u32,
    /// The first checkpoint it is in.
    pub(crate) checkpoint: u64,
    pub(crate) counter: u32,
    pub(crate) bucket: String,
    /// The newest checkpoint with records that the one before does not have. 0: its version did not say.
    pub(crate) newest: u64,
}

/// Bits for the number of an attempt. Those above tell jobs apart.
const ATTEMPT_BITS: u32 = 16;

/// What hidden names have of an attempt. The highest bit stays free, so it is none that is written in sight.
pub(super) fn attempt_of(job: &str, attempt: u32) -> u32 {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(job) as u32;
    (hash >> (ATTEMPT_BITS + 1) << ATTEMPT_BITS) | (attempt & ((1 << ATTEMPT_BITS) - 1))
}

/// Whether an attempt in a hidden name is of the same job as another one, and came before it.
pub(super) fn came_before(attempt: u32, other: u32) -> bool {
    attempt < other && attempt >> ATTEMPT_BITS == other >> ATTEMPT_BITS
}

/// Whether an attempt in a hidden name is of this job.
pub(super) fn is_of(attempt: u32, job: &str) -> bool {
    attempt >> ATTEMPT_BITS == attempt_of(job, 0) >> ATTEMPT_BITS
}

/// The attempt of a part that is written in sight.
const IN_SIGHT: u32 = u32::MAX;

impl Part {
    /// The part that a subtask of a job writes in sight when it starts anew.
    pub(super) fn in_sight(subtask: u32) -> Self {
        Self { subtask, attempt: IN_SIGHT, checkpoint: 0, counter: 0, bucket: String::new(), newest: 0 }
    }

    pub(super) fn is_in_sight(&self) -> bool {
        self.attempt == IN_SIGHT
    }
}

impl PartNames {
    /// Where a part lies that is written in sight: `{prefix}-{subtask}`, and in a job that has gone on `{prefix}-{subtask}-{checkpoint}`.
    pub(super) fn in_sight(&self, directory: &Path, part: &Part) -> PathBuf {
        let from = if part.checkpoint == 0 { String::new() } else { format!("-{:010}", part.checkpoint) };
        directory.join(format!("{}-{}{from}{}", self.prefix, part.subtask, self.suffix))
    }

    /// Subtask and checkpoint in the name of such a part.
    pub(super) fn parse_in_sight(&self, name: &str) -> Option<(u32, u64)> {
        let numbers = name.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)?.strip_prefix('-')?;
        let (subtask, checkpoint) = numbers.split_once('-').unwrap_or((numbers, "0"));
        Some((subtask.parse().ok()?, checkpoint.parse().ok()?))
    }

    /// Where a part lies once it is finished.
    pub(super) fn finished(&self, directory: &Path, part: &Part) -> PathBuf {
        bucket_directory(directory, &part.bucket).join(self.name(part))
    }

    /// Where it lies until then.
    pub(super) fn pending(&self, directory: &Path, part: &Part) -> PathBuf {
        directory.join(format!(".{}.{}.pending", self.name(part), part.attempt))
    }

    /// Where a part lies that is in no checkpoint: the `number`-th of its attempt.
    pub(super) fn in_progress(&self, directory: &Path, subtask: u32, attempt: u32, number: u64) -> PathBuf {
        directory.join(format!(".{}-{subtask}-{attempt}-{number}{}.inprogress", self.prefix, self.suffix))
    }

    fn name(&self, part: &Part) -> String {
        let Part { subtask, checkpoint, counter, .. } = part;
        format!("{}-{subtask}-{checkpoint:010}-{counter}{}", self.prefix, self.suffix)
    }

    /// Whether a finished part can have exactly this name.
    pub(super) fn is_finished(&self, name: &str) -> bool {
        let Some(PartName::Finished { subtask, checkpoint, counter }) = self.parse(name) else { return false };
        name == self.name(&Part { checkpoint, counter, ..Part::in_sight(subtask) })
    }

    /// What the name of a file says.
    pub(super) fn parse(&self, name: &str) -> Option<PartName> {
        let Some(hidden) = name.strip_prefix('.') else {
            let [subtask, checkpoint, counter] = self.numbers(name)?;
            let (subtask, counter) = (u32::try_from(subtask).ok()?, u32::try_from(counter).ok()?);
            return Some(PartName::Finished { subtask, checkpoint, counter });
        };
        let (subtask, attempt, checkpoint) = match hidden.strip_suffix(".inprogress") {
            Some(name) => {
                let [subtask, attempt, _] = self.numbers(name)?;
                (subtask, u32::try_from(attempt).ok()?, None)
            }
            None => {
                let (name, attempt) = hidden.strip_suffix(".pending")?.rsplit_once('.')?;
                let [subtask, checkpoint, _] = self.numbers(name)?;
                (subtask, attempt.parse().ok()?, Some(checkpoint))
            }
        };
        Some(PartName::Hidden { subtask: u32::try_from(subtask).ok()?, attempt, checkpoint })
    }

    /// The file that says in a directory that a job has finished parts there.
    pub(super) fn written(&self, written: &Written) -> String {
        format!("{MARK}{written}-{}{}{WRITTEN}", self.prefix, self.suffix)
    }

    /// What the name of such a file says.
    pub(super) fn parse_written(&self, name: &str) -> Option<Written> {
        let written = name.strip_prefix(MARK)?.strip_suffix(WRITTEN)?.strip_suffix(&self.suffix)?;
        written.strip_suffix(&self.prefix)?.strip_suffix('-')?.parse().ok()
    }

    /// The marker that says that a job owns the parts of a subtask with this checkpoint in their names.
    pub(super) fn owner(&self, job: &str, subtask: u32, checkpoint: u64) -> String {
        format!("{MARK}{job}-{subtask}-{checkpoint}-{}{}.owner", self.prefix, self.suffix)
    }

    /// The first counter under which a subtask writes over none of these parts.
    pub(super) fn counter_after<'a>(&self, there: impl IntoIterator<Item = &'a PathBuf>, subtask: u32) -> u32 {
        let names = there.into_iter().filter_map(|path| path.file_name()?.to_str());
        let counters = names.filter_map(|name| match self.parse(name)? {
            PartName::Finished { subtask: of, counter, .. } if of == subtask => Some(counter + 1),
            _ => None,
        });
        counters.max().unwrap_or_default()
    }

    /// The numbers between prefix and suffix.
    fn numbers(&self, name: &str) -> Option<[u64; 3]> {
        let numbers = name.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)?.strip_prefix('-')?;
        let mut numbers = numbers.split('-').map(|number| number.parse().ok());
        let three = [numbers.next()??, numbers.next()??, numbers.next()??];
        numbers.next().is_none().then_some(three)
    }
}

/// The directory of a bucket. Checkpoints of older releases may have names that are too long to be created.
pub(super) fn bucket_directory(directory: &Path, bucket: &str) -> PathBuf {
    bucket.split_terminator('/').fold(directory.to_owned(), |path, name| path.join(&*shorten(name)))
}

/// What the name of a file says.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PartName {
    Finished {
        subtask: u32,
        checkpoint: u64,
        counter: u32,
    },
    /// With the first checkpoint it is in, if it is in one.
    Hidden {
        subtask: u32,
        attempt: u32,
        checkpoint: Option<u64>,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_they_were_made_of() {
        let part = Part { subtask: 3, attempt: 2, checkpoint: 41, counter: 7, bucket: "a/b".to_owned(), newest: 42 };
        let name_of = |path: PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
        let out = Path::new("out");
        for (prefix, suffix) in [("part", ""), ("my-1", ".csv"), ("x", ".7")] {
            let names = PartNames { prefix: prefix.to_owned(), suffix: suffix.to_owned() };
            let finished = names.finished(out, &part);
            assert_eq!(finished, out.join(format!("a/b/{prefix}-3-0000000041-7{suffix}")));
            let expect = PartName::Finished { subtask: 3, checkpoint: 41, counter: 7 };
            assert_eq!(names.parse(&name_of(finished)), Some(expect));
            let hidden = |checkpoint| Some(PartName::Hidden { subtask: 3, attempt: 2, checkpoint });
            assert_eq!(names.parse(&name_of(names.pending(out, &part))), hidden(Some(41)));
            assert_eq!(names.parse(&name_of(names.in_progress(out, 3, 2, 9))), hidden(None));
        }
        let names = PartNames::default();
        for (checkpoint, name) in [(0, "part-3"), (41, "part-3-0000000041")] {
            let part = Part { checkpoint, ..Part::in_sight(3) };
            assert_eq!(name_of(names.in_sight(out, &part)), name);
            assert_eq!((names.parse_in_sight(name), names.parse(name)), (Some((3, checkpoint)), None));
        }
        for name in
            ["part-1", "part-1-2", "part-1-2-3-4", "part-a-2-3", ".part-0-note", "parts-1-2-3", "part-1-2-3.csv"]
        {
            assert_eq!(names.parse(name), None, "{name}");
        }
    }
}
