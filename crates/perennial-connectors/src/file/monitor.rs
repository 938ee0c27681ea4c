//! Finds files while the job runs, and gives out what is to be read of each.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use perennial::{
    CheckpointId, RawSplit, Record, RuntimeContext, Source, SourceOutput, SourceStatus, SuppressRestarts, UserError,
    Waker,
};

use super::FileError;
use super::find::{Changing, FoundFile, Split};
use super::seen::{SeenFiles, decode_details, encode_details};
use super::store::Store;
use crate::clock::now_ms;

/// Bytes of a file that one subtask reads at once: a large file is read by several, and no one waits long for the last.
const SPLIT_BYTES: u64 = 64 << 20;

/// Shortest time between two looks.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// How long to wait for a look of another thread, which wakes the task when it is done.
const LOOK_TIME: Duration = Duration::from_secs(60);

/// Names in one element of the state.
const NAMES_PER_ELEMENT: usize = 4096;

/// A name in the state: so many bytes of the one before it, and the rest.
type CodedName = (u32, Vec<u8>);

/// Looks for files again and again. Flink's `ContinuousFileSplitEnumerator`.
///
/// A file is given out as it is when it is found, and never again: what is written to it later is not read. So files are to be written
/// elsewhere, or under a name that begins with a dot, and renamed. One that is empty is not looked at yet.
pub(super) struct FileEnumerator {
    store: Store,
    path: PathBuf,
    interval: Duration,
    /// Files that were given out.
    seen: SeenFiles,
    /// New ones that the last look has found.
    found: VecDeque<FoundFile>,
    /// Whether all files of the first listing were emitted.
    has_emitted_listing: bool,
    next_look: Instant,
    /// What a look will have found that takes long.
    looking: Option<Receiver<Result<Vec<FoundFile>, FileError>>>,
    waker: Option<Waker>,
}

impl FileEnumerator {
    pub(super) fn new(store: Store, path: PathBuf, interval: Duration) -> Self {
        let (interval, next_look) = (interval.max(INTERVAL_MIN), Instant::now());
        let (seen, found) = (SeenFiles::default(), VecDeque::new());
        Self { store, path, interval, seen, found, has_emitted_listing: false, next_look, looking: None, waker: None }
    }

    /// All files that are there. `None` while a server is asked for them, for which no slot may wait.
    fn look(&mut self) -> Result<Option<Vec<FoundFile>>, UserError> {
        if !self.store.is_far() {
            return Ok(Some(self.store.files(&self.path, Changing::Yes)?));
        }
        let Some(looking) = &self.looking else {
            let (answer, looking) = sync_channel(1);
            let (store, path, waker) = (self.store.clone(), self.path.clone(), self.waker.clone());
            let look = move || {
                // A task that has ended does not mind.
                _ = answer.send(store.files(&path, Changing::Yes));
                waker.iter().for_each(Waker::wake);
            };
            thread::Builder::new().name("file enumerator".to_owned()).spawn(look)?;
            self.looking = Some(looking);
            return Ok(None);
        };
        match looking.try_recv() {
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err("the file discovery thread panicked; see the log".into()),
            Ok(found) => {
                self.looking = None;
                Ok(Some(found?))
            }
        }
    }

    /// Appends about `max` splits of new files.
    fn discover(&mut self, out: &mut Vec<Split>, max: usize) -> Result<SourceStatus, UserError> {
        if self.found.is_empty() {
            let left = self.next_look.saturating_duration_since(Instant::now());
            if !left.is_zero() {
                return Ok(SourceStatus::Wait(left));
            }
            let Some(files) = self.look()? else { return Ok(SourceStatus::Wait(LOOK_TIME)) };
            self.found = files.into_iter().filter(|file| file.bytes > 0 && self.seen.admit(file)).collect();
            if let Some(warning) = self.seen.warning(now_ms()) {
                tracing::warn!("{warning}");
            }
            self.next_look = Instant::now() + self.interval;
        }
        let most = out.len() + max;
        while out.len() < most
            && let Some(file) = self.found.pop_front()
        {
            out.extend(cut(&file, SPLIT_BYTES));
            self.seen.insert(file);
        }
        self.has_emitted_listing |= self.found.is_empty();
        let left = self.next_look.saturating_duration_since(Instant::now());
        Ok(if self.found.is_empty() { SourceStatus::Wait(left) } else { SourceStatus::More })
    }

    /// The files given out, in order, each as what it shares with the one before it and the rest: there may be very many.
    fn snapshot(&mut self) -> Result<Vec<Vec<u8>>, UserError> {
        let mut before: &[u8] = &[];
        let coded = self.seen.files.keys().map(|name| {
            let shared = name.iter().zip(before).take_while(|(one, other)| one == other).count();
            before = name;
            (shared as u32, name.get(shared..).unwrap_or_default().to_owned())
        });
        let coded: Vec<CodedName> = coded.collect();
        let mut details = self.seen.files.values();
        Ok(coded
            .chunks(NAMES_PER_ELEMENT)
            .zip(0_u64..)
            .map(|(chunk, number)| {
                let mut element = Vec::new();
                (number, chunk.to_vec()).encode(&mut element);
                encode_details(details.by_ref().take(chunk.len()), &mut element);
                element
            })
            .collect())
    }

    fn restore(&mut self, elements: Vec<Vec<u8>>) -> Result<(), UserError> {
        let mut chunks = Vec::new();
        for mut element in elements.iter().map(Vec::as_slice) {
            let (number, names) = <(u64, Vec<CodedName>)>::decode(&mut element)?;
            let details = decode_details(element, names.len())?;
            chunks.push((number, names.into_iter().zip(details)));
        }
        chunks.sort_unstable_by_key(|(number, _)| *number);
        let mut name = Vec::new();
        self.seen.files.clear();
        self.found.clear();
        for ((shared, rest), seen) in chunks.into_iter().flat_map(|(_, chunk)| chunk) {
            if shared as usize > name.len() {
                return Err("the list of processed files in the file source's state is damaged".into());
            }
            name.truncate(shared as usize);
            name.extend(rest);
            self.seen.files.insert(name.clone(), seen);
        }
        Ok(())
    }
}

impl Source<Split> for FileEnumerator {
    type Split = RawSplit;

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<RawSplit>>) -> Result<(), UserError> {
        self.waker = Some(context.waker());
        let Some(elements) = restored else { return Ok(()) };
        // A restart would read the same bytes.
        Ok(self.restore(elements.into_iter().map(RawSplit::into_bytes).collect()).map_err(SuppressRestarts)?)
    }

    fn poll(&mut self, out: &mut SourceOutput<Split>) -> Result<SourceStatus, UserError> {
        let max = out.room();
        self.discover(out.records(), max)
    }

    fn has_initial_input(&self) -> bool {
        !self.has_emitted_listing
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<RawSplit>, UserError> {
        Ok(FileEnumerator::snapshot(self)?.into_iter().map(RawSplit::new).collect())
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

/// A file in parts of about so many bytes.
fn cut(file: &FoundFile, split_bytes: u64) -> impl Iterator<Item = Split> + '_ {
    let count = file.bytes.div_ceil(split_bytes);
    (0..count).map(move |number| Split {
        path: file.path.clone(),
        start: number * split_bytes,
        end: file.bytes.min((number + 1) * split_bytes),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    /// One look, whenever it is due. Names of the files it gives out.
    fn look(enumerator: &mut FileEnumerator) -> Vec<String> {
        let mut out = Vec::new();
        enumerator.next_look = Instant::now();
        while enumerator.discover(&mut out, 2).unwrap() == SourceStatus::More {}
        let name = |split: Split| split.path().file_name().unwrap().to_str().unwrap().to_owned();
        out.into_iter().map(name).collect()
    }

    #[test]
    fn each_file_is_given_out_once_also_after_a_restore() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        let new = || FileEnumerator::new(Store::Disk, directory.path().to_owned(), Duration::from_secs(3600));
        let mut enumerator = new();
        assert!(look(&mut enumerator).is_empty());
        for name in ["b-1", "b-2", ".hidden", "_marker", "a", "ä-1", "ö-1"] {
            write(name, "x\n");
        }
        write("empty", "");
        assert_eq!(look(&mut enumerator), ["a", "b-1", "b-2", "ä-1", "ö-1"]);
        let state = enumerator.snapshot().unwrap();
        write("a", "x\ny\n");
        write("empty", "x\n");
        fs::create_dir(directory.path().join("below")).unwrap();
        write("below/c", "x\n");
        assert_eq!(look(&mut enumerator), ["c", "empty"]);
        // What was given out after the checkpoint is given out again.
        let mut restored = new();
        restored.restore(state).unwrap();
        assert_eq!(look(&mut restored), ["c", "empty"]);
        fs::remove_file(directory.path().join("b-1")).unwrap();
        write("b-1", "x\n");
        assert!(look(&mut restored).is_empty());
        assert!(matches!(restored.discover(&mut Vec::new(), 1).unwrap(), SourceStatus::Wait(time) if !time.is_zero()));
        assert!(restored.restore(vec![vec![1]]).is_err());
    }

    #[test]
    fn many_names_take_several_elements() {
        let mut enumerator = FileEnumerator::new(Store::Disk, PathBuf::from("/data"), Duration::from_secs(1));
        let names: BTreeSet<Vec<u8>> = (0..10_000).map(|n| format!("/data/in/part-{n:06}.txt").into_bytes()).collect();
        enumerator.seen.files = names.iter().map(|name| (name.clone(), None)).collect();
        let mut state = enumerator.snapshot().unwrap();
        assert_eq!(state.len(), 3);
        assert!(state.iter().map(Vec::len).sum::<usize>() < 10_000 * 16);
        state.reverse();
        enumerator.restore(state).unwrap();
        assert!(enumerator.seen.files.keys().eq(&names));
    }

    #[test]
    fn a_new_file_with_the_name_of_a_removed_one_is_reported_also_after_a_restore() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("orders");
        let mut enumerator = FileEnumerator::new(Store::Disk, directory.path().to_owned(), Duration::from_secs(3600));
        fs::write(&path, "1\n").unwrap();
        assert_eq!(look(&mut enumerator), ["orders"]);
        let state = enumerator.snapshot().unwrap();
        fs::remove_file(&path).unwrap();
        fs::write(&path, "22\n").unwrap();
        enumerator.restore(state).unwrap();
        let files = enumerator.look().unwrap().unwrap();
        assert!(!enumerator.seen.admit(&files[0]));
        assert!(enumerator.seen.warning(now_ms()).unwrap().contains("orders"));
    }

    #[test]
    fn parts_cover_a_file() {
        for (bytes, ends) in [(1, &[1][..]), (10, &[10]), (11, &[10, 11]), (25, &[10, 20, 25])] {
            let file = FoundFile::new(b"f".to_vec(), bytes, &[]);
            let parts: Vec<_> = cut(&file, 10).map(|split| (split.start, split.end)).collect();
            let starts = std::iter::once(&0).chain(ends);
            assert_eq!(parts, starts.zip(ends).map(|(start, end)| (*start, *end)).collect::<Vec<_>>());
        }
    }
}
