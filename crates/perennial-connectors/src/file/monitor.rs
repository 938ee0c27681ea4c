//! Finds files while the job runs, and gives out what is to be read of each.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use perennial::{
    CheckpointId, RawSplit, Record, RuntimeContext, Source, SourceOutput, SourceStatus, SuppressRestarts, UserError,
    Waker,
};

use super::FileError;
use super::find::{Changing, FoundFile, Split};
use super::growth::{Candidate, Increment, inspect};
use super::parts::Form;
use super::row_starts::RowStarts;
use super::seen::{SeenFiles, decode_details, encode_details};

/// Shortest time between two looks.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Longest time between two looks while a file waits.
const SETTLE_TIME: Duration = Duration::from_millis(250);

/// How long to wait for another thread, which wakes the task when it is done.
const THREAD_WAIT: Duration = Duration::from_secs(60);

/// Objects in S3 that are inspected at once. Files on a disk are inspected in order, because one may hold back the others.
const REQUESTS_MAX: usize = 16;

const LOGGED_NAMES_MAX: usize = 10;

/// Names in one element of the state.
const NAMES_PER_ELEMENT: usize = 4096;

/// A name in the state: so many bytes of the one before it, and the rest.
type CodedName = (u32, Vec<u8>);

/// The result of another thread.
enum Done {
    Listing(Vec<FoundFile>),
    Inspection(FoundFile, Option<Increment>),
}

/// Looks for files again and again. Flink's `ContinuousFileSplitEnumerator`.
///
/// It gives out each row of a file once, also those that are appended later. Any other change of a file fails the job.
pub(super) struct FileEnumerator {
    form: Arc<Form>,
    interval: Duration,
    seen: SeenFiles,
    row_starts: RowStarts,
    /// The files of the last look that no thread has been given yet.
    due: VecDeque<Candidate>,
    /// The threads that list or inspect files, in the order in which their results count.
    running: VecDeque<Receiver<Result<Done, FileError>>>,
    next_look: Instant,
    context: Option<RuntimeContext>,
}

impl FileEnumerator {
    pub(super) fn new(form: Form, interval: Duration) -> Self {
        Self {
            form: Arc::new(form),
            interval: interval.max(INTERVAL_MIN),
            seen: SeenFiles::default(),
            row_starts: RowStarts::default(),
            due: VecDeque::new(),
            running: VecDeque::new(),
            next_look: Instant::now(),
            context: None,
        }
    }

    /// No slot may wait for a server, or for the scan of a large file.
    fn spawn(&mut self, work: impl FnOnce(&Form) -> Result<Done, FileError> + Send + 'static) -> Result<(), UserError> {
        let (answer, result) = sync_channel(1);
        let (form, waker) = (Arc::clone(&self.form), self.context.as_ref().map(RuntimeContext::waker));
        thread::Builder::new().name("file enumerator".to_owned()).spawn(move || {
            // A task that has ended does not mind.
            _ = answer.send(work(&form));
            waker.iter().for_each(Waker::wake);
        })?;
        self.running.push_back(result);
        Ok(())
    }

    /// Takes the next step, and appends the splits that it yields.
    fn discover(&mut self, out: &mut Vec<Split>) -> Result<SourceStatus, UserError> {
        let threads_max = if self.form.store.is_far() { REQUESTS_MAX } else { 1 };
        while self.running.len() < threads_max
            && let Some(candidate) = self.due.pop_front()
        {
            let known = self.row_starts.get(&candidate.file.path);
            self.spawn(move |form| {
                inspect(form, &candidate, known).map(|found| Done::Inspection(candidate.file, found))
            })?;
        }
        let done = match self.running.front().map(Receiver::try_recv) {
            Some(Ok(done)) => done,
            Some(Err(TryRecvError::Empty)) => return Ok(SourceStatus::Wait(THREAD_WAIT)),
            Some(Err(TryRecvError::Disconnected)) => {
                return Err("the file discovery thread panicked; see the log".into());
            }
            None => {
                let left = self.next_look.saturating_duration_since(Instant::now());
                if !left.is_zero() {
                    return Ok(SourceStatus::Wait(left));
                }
                let list = |form: &Form| form.store.files(&form.path, Changing::Yes).map(Done::Listing);
                if self.form.store.is_far() {
                    return self.spawn(list).map(|()| SourceStatus::Wait(THREAD_WAIT));
                }
                list(&self.form)
            }
        };
        self.running.pop_front();
        match done.map_err(FileError::for_task)? {
            Done::Listing(files) => self.on_listing(files)?,
            Done::Inspection(file, Some(increment)) => self.on_increment(&file, increment, out)?,
            Done::Inspection(_, None) => {}
        }
        Ok(SourceStatus::More)
    }

    fn on_listing(&mut self, files: Vec<FoundFile>) -> Result<(), UserError> {
        let changed = self.seen.changed_without_prefix(&files);
        if !changed.is_empty() {
            let names = changed.iter().take(LOGGED_NAMES_MAX).map(|file| String::from_utf8_lossy(&file.path));
            // That release stored no content to compare, and a copy of the directory has other times too.
            tracing::warn!(
                "files that changed before the upgrade are not read again ({} in all): {}. Rename a file to have it read",
                changed.len(),
                Vec::from_iter(names).join(", ")
            );
        }
        let now = Instant::now();
        for path in self.seen.list(files, now) {
            self.on_lost_rows(&path, "was removed or renamed before its last rows were read. Put it back")?;
        }
        self.due = self.seen.due(now).into();
        let is_waiting = self.seen.is_waiting() && !self.form.store.is_far();
        self.next_look = now + if is_waiting { self.interval.min(SETTLE_TIME) } else { self.interval };
        Ok(())
    }

    fn on_increment(&mut self, file: &FoundFile, increment: Increment, out: &mut Vec<Split>) -> Result<(), UserError> {
        let Increment { splits, prefix, held_for, conflict, row_start } = increment;
        self.row_starts.insert(&file.path, row_start);
        if let Some(conflict) = conflict {
            self.row_starts.remove(&file.path);
            let problem = format!(
                "{conflict}, so its new content cannot be read exactly once. Write files under a name that begins with a \
                 dot, and rename them to a new name. Remove this one, or rename it to have all of it read"
            );
            self.on_lost_rows(&file.path, &problem)?;
        }
        if held_for.is_some() {
            self.due.clear();
        }
        out.extend(splits);
        self.seen.record(file, prefix, held_for, Instant::now());
        Ok(())
    }

    /// Ends the job, unless it accepts inexact output.
    fn on_lost_rows(&self, path: &[u8], problem: &str) -> Result<(), UserError> {
        let context = self.context.as_ref().ok_or("the file source is not open")?;
        context.on_inexact_output(&format!("{} {problem}, and restore the job", String::from_utf8_lossy(path)))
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
        let details = Vec::from_iter(self.seen.files.values().copied());
        Ok(coded
            .chunks(NAMES_PER_ELEMENT)
            .zip(details.chunks(NAMES_PER_ELEMENT))
            .zip(0_u64..)
            .map(|((chunk, details), number)| {
                let mut element = Vec::new();
                (number, chunk.to_vec()).encode(&mut element);
                encode_details(details, &mut element);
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
        self.seen = SeenFiles::default();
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
        self.context = Some(context.clone());
        let Some(elements) = restored else { return Ok(()) };
        // A restart would read the same bytes.
        Ok(self.restore(elements.into_iter().map(RawSplit::into_bytes).collect()).map_err(SuppressRestarts)?)
    }

    fn poll(&mut self, out: &mut SourceOutput<Split>) -> Result<SourceStatus, UserError> {
        self.discover(out.records())
    }

    fn has_initial_input(&self) -> bool {
        self.seen.has_initial_input()
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<RawSplit>, UserError> {
        Ok(FileEnumerator::snapshot(self)?.into_iter().map(RawSplit::new).collect())
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::file::FileSource;
    use crate::file::seen::Seen;

    fn enumerator(path: &Path) -> FileEnumerator {
        let mut enumerator = FileEnumerator::new(FileSource::text(path).form, Duration::from_secs(3600));
        enumerator.open(&RuntimeContext::for_tests(), None).unwrap();
        enumerator
    }

    /// Two looks, after which files have settled. The splits that they give out, as `name start..end`.
    fn look(enumerator: &mut FileEnumerator) -> Result<Vec<String>, UserError> {
        let mut out = Vec::new();
        for _ in 0..2 {
            enumerator.next_look = Instant::now();
            enumerator.discover(&mut out)?;
            while !(enumerator.due.is_empty() && enumerator.running.is_empty()) {
                thread::yield_now();
                enumerator.discover(&mut out)?;
            }
        }
        let show =
            |split: Split| format!("{} {}..{}", split.path().file_name().unwrap().display(), split.start, split.end);
        Ok(out.into_iter().map(show).collect())
    }

    #[test]
    fn each_row_is_given_out_once_also_after_a_restore() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        let mut first = enumerator(directory.path());
        assert!(look(&mut first).unwrap().is_empty());
        for name in ["b", ".hidden", "_marker", "a", "ä"] {
            write(name, "x\n");
        }
        write("empty", "");
        write("ö", "x\n10");
        assert_eq!(look(&mut first).unwrap(), ["a 0..2", "b 0..2", "ä 0..2", "ö 0..2"]);
        let state = first.snapshot().unwrap();
        write("a", "x\ny\n");
        write("b", "x\n");
        write("empty", "x\n");
        write("ö", "x\n1000\n");
        fs::create_dir(directory.path().join("below")).unwrap();
        write("below/c", "x\n");
        // What was given out after the checkpoint is given out again.
        let mut restored = enumerator(directory.path());
        restored.restore(state).unwrap();
        for enumerator in [&mut first, &mut restored] {
            assert_eq!(look(enumerator).unwrap(), ["a 2..4", "c 0..2", "empty 0..2", "ö 2..7"]);
            assert!(look(enumerator).unwrap().is_empty() && !enumerator.has_initial_input());
        }
        assert!(matches!(restored.discover(&mut Vec::new()).unwrap(), SourceStatus::Wait(time) if !time.is_zero()));
        assert!(restored.restore(vec![vec![1]]).is_err());
    }

    #[test]
    fn many_names_take_several_elements() {
        let mut enumerator = enumerator(Path::new("/data"));
        let names: BTreeSet<Vec<u8>> = (0..10_000).map(|n| format!("/data/in/part-{n:06}.txt").into_bytes()).collect();
        enumerator.seen.files = names.iter().map(|name| (name.clone(), Seen::default())).collect();
        let mut state = enumerator.snapshot().unwrap();
        assert_eq!(state.len(), 3);
        assert!(state.iter().map(Vec::len).sum::<usize>() < 10_000 * 16);
        state.reverse();
        enumerator.restore(state).unwrap();
        assert!(enumerator.seen.files.keys().eq(&names));
    }

    #[test]
    fn a_new_file_with_the_name_of_a_removed_one_fails_the_job_until_it_is_renamed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("orders");
        let mut enumerator = enumerator(directory.path());
        fs::write(&path, "1\n").unwrap();
        assert_eq!(look(&mut enumerator).unwrap(), ["orders 0..2"]);
        let state = enumerator.snapshot().unwrap();
        fs::remove_file(&path).unwrap();
        fs::write(&path, "22\n").unwrap();
        enumerator.restore(state.clone()).unwrap();
        let error = look(&mut enumerator).unwrap_err();
        assert!(error.is::<SuppressRestarts>() && error.to_string().contains("orders was replaced"), "{error}");
        fs::rename(&path, directory.path().join("more")).unwrap();
        enumerator.restore(state).unwrap();
        assert_eq!(look(&mut enumerator).unwrap(), ["more 0..3"]);
    }

    #[test]
    fn the_files_of_an_earlier_release_count_as_read_and_are_followed_from_then_on() {
        let directory = tempfile::tempdir().unwrap();
        let [kept, removed] = ["kept", "removed"].map(|name| directory.path().join(name));
        let mut enumerator = enumerator(directory.path());
        enumerator.seen.files = [&kept, &removed].map(|path| (path.to_str().unwrap().into(), Seen::default())).into();
        fs::write(&kept, "1\n").unwrap();
        assert!(look(&mut enumerator).unwrap().is_empty());
        fs::write(&kept, "1\n2\n").unwrap();
        assert_eq!(look(&mut enumerator).unwrap(), ["kept 2..4"]);
        fs::write(&removed, "1\n").unwrap();
        assert!(look(&mut enumerator).unwrap_err().to_string().contains("removed was replaced"));
    }
}
