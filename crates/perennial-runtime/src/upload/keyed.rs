//! Writes the keyed state of one snapshot: its state file, and the runs that the storage does not have yet.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_state::{
    EntryOrder, Flushed, KeyedState, Places, Run, StateFileHeader, Storage, Uploader, write_state_file,
};
use perennial_types::{
    CheckpointId, Declined, ExecutionAttemptId, KeyGroupRange, SHARED_DIRECTORY, SnapshotKind, StateFile,
};

use super::SnapshotOf;
use super::large_files::SerialLargeFiles;
use crate::lineage::Link;

/// A checkpoint that has to copy restored runs waits so long for them. Then it is declined, before it can expire and so fail the job.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(5);
const DOWNLOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct KeyedWriter<'a> {
    header: StateFileHeader,
    /// Distinguishes the files of this attempt from all others of the job.
    owner: String,
    order: EntryOrder,
    link: Option<Link>,
    /// The directory of its files, and the storage there.
    place: String,
    storage: Arc<dyn Storage>,
    uploader: Option<&'a Uploader>,
    started: Instant,
    /// Bytes that this snapshot has to upload. Runs that were uploaded in the background do not count.
    pub(super) written_bytes: u64,
}

impl<'a> KeyedWriter<'a> {
    /// `directory` is that of the checkpoint.
    pub(super) fn open(
        places: &'a Places,
        of: SnapshotOf,
        (checkpoint, kind): (CheckpointId, SnapshotKind),
        link: Option<Link>,
        directory: &str,
        started: Instant,
    ) -> io::Result<Self> {
        let SnapshotOf { job, attempt: ExecutionAttemptId { vertex, subtask, attempt }, max_parallelism, .. } = of;
        let key_groups = KeyGroupRange::of_subtask(subtask, max_parallelism, of.parallelism);
        let place = match directory.trim_end_matches('/').rsplit_once('/') {
            Some((above, _)) if link.is_some() => format!("{above}/{SHARED_DIRECTORY}"),
            _ => directory.to_owned(),
        };
        Ok(Self {
            header: StateFileHeader {
                job,
                checkpoint,
                vertex,
                subtask,
                max_parallelism,
                key_groups,
                states: Vec::new(),
            },
            owner: format!("{vertex}-{subtask}-{attempt}"),
            // The other kinds are kept, and may be restored at any parallelism.
            order: if kind == SnapshotKind::Checkpoint { EntryOrder::AsSwept } else { EntryOrder::ByKeyGroup },
            storage: Arc::new(SerialLargeFiles(places.open(&place)?)),
            uploader: places.uploader(&place).filter(|_| link.is_some()),
            link,
            place,
            started,
            written_bytes: 0,
        })
    }

    /// Returns all files that make up the state, in order.
    pub(super) fn write(&mut self, mut states: Vec<KeyedState>) -> Result<Vec<StateFile>, Declined> {
        let is_base = states.iter().all(|state| state.frozen.is_base());
        let mut flushed = None;
        if let Some(link) = &self.link {
            link.check(is_base)?;
            if !is_base {
                self.check_exist(&link.below())?;
            }
            flushed = link.lineage().compactor().assign_runs(&mut states, self.uploader)?;
        }
        if let Some(Flushed { files, empty_base }) = flushed {
            let (base, _) = self.write_file("-base", empty_base)?;
            self.link.iter().for_each(|link| link.replace_oldest(files, base.clone()));
        }
        let runs = self.store_runs(&mut states)?;
        let (file, entries) = self.write_file("", states)?;
        let mut files: Vec<StateFile> = runs.values().cloned().collect();
        match self.link.take() {
            None => files.push(file),
            Some(link) => {
                let lineage = link.lineage();
                link.names(runs);
                files.extend(link.written(is_base, file));
                lineage.compact(entries, self.uploader.map(|uploader| (&self.storage, uploader)));
            }
        }
        Ok(files)
    }

    /// Somebody may have removed a file that the snapshot builds on. The checkpoint would then be complete without being whole.
    fn check_exist(&self, files: &[String]) -> Result<(), Declined> {
        for file in files {
            self.storage.get(file, Some(0..1)).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => Declined::BaseGone(format!(
                    "the checkpoint file {}/{file} was deleted externally; the next checkpoint is a full one",
                    self.place
                )),
                _ => error.into(),
            })?;
        }
        Ok(())
    }

    /// Returns the file, and the number of its entries.
    fn write_file(&mut self, suffix: &str, states: Vec<KeyedState>) -> io::Result<(StateFile, u64)> {
        let name = format!("{}{suffix}-{}.state", self.owner, self.header.checkpoint);
        let written = write_state_file(&*self.storage, &name, self.header.clone(), states, self.order)?;
        self.written_bytes += written.bytes;
        let (shared, key_groups) = (self.link.is_some(), Some(self.header.key_groups));
        let (bytes, crc) = (written.bytes, written.crc);
        Ok((
            StateFile { name, shared, bytes, crc, key_groups, digest: None, inline: None, packed: None },
            written.entries,
        ))
    }

    /// Names the runs of all states, by their numbers.
    fn store_runs(&mut self, states: &mut [KeyedState]) -> Result<BTreeMap<u64, StateFile>, Declined> {
        let is_incremental = self.order == EntryOrder::AsSwept;
        let known = self.link.as_ref().filter(|_| is_incremental).map(Link::runs).unwrap_or_default();
        let mut runs = BTreeMap::new();
        let mut missing = Vec::new();
        let mut store = |run: &Arc<Run>| -> Result<String, Declined> {
            let digest = run.digest().filter(|_| is_incremental && self.uploader.is_some());
            if is_incremental && digest.is_none() {
                await_download(run, self.started)?;
            }
            let known = known.get(&run.number());
            let file = match known.filter(|file| self.storage.get(&file.name, Some(0..1)).is_ok()) {
                Some(file) => file.clone(),
                None => {
                    let new = || StateFile {
                        digest,
                        ..run.as_file(&self.owner, self.header.checkpoint, self.link.is_some())
                    };
                    let file = known.filter(|_| digest.is_some()).cloned().unwrap_or_else(new);
                    // The cluster's store has a run with a digest. Its local name serves restarts here, and the repair of replicas.
                    if digest.is_none() || !run.is_under_way() {
                        missing.push((Arc::clone(run), file.clone()));
                    }
                    self.written_bytes += if digest.is_none() { file.bytes } else { 0 };
                    file
                }
            };
            Ok(runs.entry(run.number()).or_insert(file).name.clone())
        };
        states.iter_mut().try_for_each(|state| state.frozen.store_runs(&mut store))?;
        Run::store_all(&missing, &*self.storage)?;
        Ok(runs)
    }
}

fn await_download(run: &Run, since: Instant) -> Result<(), Declined> {
    while run.is_under_way() {
        if since.elapsed() > DOWNLOAD_TIMEOUT {
            return Err(Declined::BaseGone("the restored state is still being downloaded".to_owned()));
        }
        std::thread::sleep(DOWNLOAD_POLL_INTERVAL);
    }
    Ok(())
}
