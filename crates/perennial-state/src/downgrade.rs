//! Rewrites the keyed state of a checkpoint for a job that was built with an older release.
//!
//! The result has neither runs nor pages. No user type is needed: runs have explicit lengths, and the layouts in the file headers
//! delimit all other entries. The checkpoint itself is only read.

mod pages;
#[cfg(test)]
mod tests;
mod transactions;

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use perennial_types::layout::Conversion;
use perennial_types::{DecodeError, KeyGroupRange, OperatorId, OperatorRestore, StateFile};

use self::pages::PageInliner;
use crate::format::{PlainFileWriter, WrittenFile};
use crate::run::{Entry, Merged};
use crate::{
    Block, LocalDirectory, Pages, Places, Run, RunHeader, SpillDirectory, StateFileError, StateFileHeader,
    StateFileReader, StateHeader,
};

/// The state that a job of an older release can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LegacyFormat {
    /// 0.1.0: like [`Plain`](Self::Plain), and the job converts no values.
    WithoutLayouts,
    /// 0.1.1: state files up to version 3, which have neither runs nor pages.
    Plain,
    /// 0.1.2: everything but the pages of windows and joins.
    WithoutRecordPages,
}

/// Why state cannot be rewritten.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DowngradeError {
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] StateFileError),
    /// The checkpoint lacks a run, or the base of an incremental state.
    #[error("the checkpoint lacks {0}")]
    Missing(String),
    /// The entries cannot be delimited, for example because a hand-written `Record` declares no shape.
    #[error("the entries of spilled state cannot be read by their declared layout; rebuild the job with this release")]
    Layout(#[from] DecodeError),
    /// The state has pages of a later release.
    #[error("the state `{0}` was written by a newer release")]
    UnknownPages(String),
    /// The caller no longer needs the result.
    #[error("the conversion was cancelled")]
    Cancelled,
}

impl LegacyFormat {
    /// Whether the keyed state of an operator needs a [`Downgrade`]. Reads only file headers. Blocks.
    pub fn needs_downgrade(self, places: &Places, operator: &OperatorRestore) -> Result<bool, StateFileError> {
        let has_record_pages =
            |file: &StateFileReader| file.header().state(stored_id(operator), Pages::RECORDS).is_some();
        Ok(match self {
            Self::WithoutLayouts | Self::Plain if operator.keyed.iter().any(|(_, file)| file.is_run()) => true,
            Self::WithoutLayouts | Self::Plain => !open_files(places, operator)?.iter().all(StateFileReader::is_plain),
            Self::WithoutRecordPages => open_files(places, operator)?.iter().any(has_record_pages),
        })
    }
}

/// The id under which the checkpoint has the state of an operator.
fn stored_id(operator: &OperatorRestore) -> OperatorId {
    operator.taken.as_ref().map_or(operator.operator, |taken| taken.id)
}

fn open_files(places: &Places, operator: &OperatorRestore) -> Result<Vec<StateFileReader>, StateFileError> {
    let mut files = Vec::new();
    for (location, file) in operator.keyed.iter().filter(|(_, file)| !file.is_run()) {
        let (storage, name) = places.open_file(file, location).map_err(StateFileError::Read)?;
        files.push(StateFileReader::open(storage, name, file.bytes)?);
    }
    Ok(files)
}

/// One file's share of a state.
type Layer<'a> = (&'a StateFileReader, &'a StateHeader);

/// The layers of each state in the files of one subtask: the newest base, and the deltas after it.
fn layers_by_state(
    files: &[StateFileReader],
    operator: OperatorId,
) -> Result<BTreeMap<&str, Vec<Layer<'_>>>, DowngradeError> {
    let mut states = BTreeMap::<&str, Vec<Layer<'_>>>::new();
    for file in files {
        for state in file.header().states.iter().filter(|state| state.operator == operator) {
            states.entry(state.name.as_str()).or_default().push((file, state));
        }
    }
    for (name, layers) in &mut states {
        let base = layers.iter().rposition(|(_, state)| state.base);
        layers.drain(..base.ok_or_else(|| DowngradeError::Missing(format!("a full snapshot of state `{name}`")))?);
    }
    Ok(states)
}

/// Rewrites the state of one operator for one subtask, in the format that every release reads.
pub struct Downgrade<'a> {
    places: &'a Places,
    operator: &'a OperatorRestore,
    groups: KeyGroupRange,
    directory: &'a Path,
    is_cancelled: &'a dyn Fn() -> bool,
    scratch: Arc<SpillDirectory>,
    written: Vec<(String, StateFile)>,
}

impl<'a> Downgrade<'a> {
    /// For the subtask with these key groups. The new files go to `directory`, which is absolute.
    pub fn new(
        places: &'a Places,
        operator: &'a OperatorRestore,
        groups: KeyGroupRange,
        directory: &'a Path,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> Self {
        let scratch = SpillDirectory::below(directory);
        Self { places, operator, groups, directory, is_cancelled, scratch, written: Vec::new() }
    }

    /// Returns the files that replace [`OperatorRestore::keyed`]. They are not synced. Blocks.
    pub fn run(mut self) -> Result<Vec<(String, StateFile)>, DowngradeError> {
        let files = open_files(self.places, self.operator)?;
        for subtask in files.chunk_by(|one, next| one.header().subtask == next.header().subtask) {
            let mut states = layers_by_state(subtask, stored_id(self.operator))?;
            let pages_name = states.keys().copied().find(|name| Pages::is_name(name));
            let page_layers = pages_name.and_then(|name| states.remove(name)).unwrap_or_default();
            let pages = PageInliner::load(&self, &page_layers)?;
            for layers in states.values() {
                self.rewrite_state(layers, pages.as_ref())?;
            }
        }
        Ok(self.written)
    }

    fn rewrite_state(&mut self, layers: &[Layer<'_>], pages: Option<&PageInliner>) -> Result<(), DowngradeError> {
        let Some(&(file, newest)) = layers.last() else { return Ok(()) };
        // Only declared states refer to pages, and those have a layout.
        let pages = pages.filter(|_| newest.layout.is_some());
        // Older jobs would aggregate two versions of a pane's entry, and the pages of a replaced value may be gone.
        if pages.is_some() || newest.runs.iter().any(|run| run.part.is_some()) {
            return self.merge((file, newest), layers, pages);
        }
        // The job applies the layers itself, which works for types without a layout too.
        let has_runs = !newest.runs.is_empty();
        if has_runs {
            self.merge((file, newest), &[], None)?;
        }
        for &(file, state) in layers {
            let mut writer = PlainFileWriter::new(self.scratch.spool());
            for block in file.blocks(state, self.groups) {
                writer.copy_entries(&block?);
            }
            for block in file.removed(state, self.groups) {
                writer.copy_removed(&block?);
            }
            self.finish(writer, file.header(), StateHeader { base: state.base && !has_runs, ..state.clone() })?;
        }
        Ok(())
    }

    /// Writes a base file with the newest version of each entry in `layers` and in the runs that `newest` names.
    fn merge(
        &mut self,
        (newest_file, newest): Layer<'_>,
        layers: &[Layer<'_>],
        pages: Option<&PageInliner>,
    ) -> Result<(), DowngradeError> {
        let mut writer = PlainFileWriter::new(self.scratch.spool());
        // Entries that replace none in the runs are copied, which works for types without a layout too.
        let is_disjoint = pages.is_none() && !newest.stores.is_empty();
        for &(file, state) in layers.iter().filter(|_| is_disjoint) {
            for block in file.blocks(state, self.groups) {
                writer.copy_entries(&block?);
            }
        }
        let mut write = |group, key: &[u8], value: &[u8]| -> Result<(), DowngradeError> {
            self.check_cancelled()?;
            let inlined = pages.map(|pages| pages.inline(newest, value)).transpose()?;
            Ok(writer.push(group, key, inlined.as_deref().unwrap_or(value)).map_err(StateFileError::Write)?)
        };
        // An entry of a state with parts is identified by its key and by the part number that starts its value.
        let part_bytes = if newest.runs.iter().any(|run| run.part.is_some()) { size_of::<i64>() } else { 0 };
        let mut superseded = HashSet::<Vec<u8>>::new();
        for &(file, state) in layers.iter().rev().filter(|_| !is_disjoint) {
            let (keys, values) = state.layout.as_ref().ok_or(DecodeError::Invalid("layout"))?;
            let (keys, values) = (Conversion::as_written(keys), Conversion::as_written(values));
            // Entries of one file never replace each other: without runs, nothing shows that equal keys are of different parts.
            let mut ids = Vec::new();
            for block in file.blocks(state, self.groups) {
                let block = block?;
                for (key, value) in split(&block, &keys, Some(&values))? {
                    let id = [key.as_slice(), value.get(..part_bytes).unwrap_or_default()].concat();
                    if !superseded.contains(&id) {
                        write(block.group(), &key, &value)?;
                        ids.push(id);
                    }
                }
            }
            for block in file.removed(state, self.groups) {
                ids.extend(split(&block?, &keys, None)?.into_iter().map(|(key, _)| key));
            }
            superseded.extend(ids);
        }
        for named in newest.runs.chunk_by(|one, next| one.part == next.part) {
            let part = named.first().and_then(|run| run.part).map_or_else(Vec::new, |part| part.to_le_bytes().to_vec());
            let runs: Vec<Arc<Run>> = self.open_runs(named)?.into_iter().map(Arc::new).collect();
            let mut merged = Merged::new(&runs);
            while let Some(Entry { rank, key, value }) = merged.next()? {
                if let Some(value) = value
                    && (superseded.is_empty() || !superseded.contains(&[key, part.as_slice()].concat()))
                {
                    write(Some(rank.group()), key, &[part.as_slice(), value].concat())?;
                }
            }
        }
        self.finish(writer, newest_file.header(), StateHeader { base: true, ..newest.clone() })
    }

    /// Opens the runs that have key groups of the subtask. After a rescale, the subtask is not given the others.
    fn open_runs(&self, named: &[RunHeader]) -> Result<Vec<Run>, DowngradeError> {
        let mut runs = Vec::new();
        for RunHeader { name, key_groups, .. } in named {
            let (first, last) = (key_groups.first.max(self.groups.first), key_groups.last.min(self.groups.last));
            if first <= last {
                let found = self.operator.keyed.iter().find(|(_, file)| file.name == *name);
                let (address, file) = found.ok_or_else(|| DowngradeError::Missing(format!("the state file {name}")))?;
                runs.push(Run::restore(self.places, file, address, &self.scratch, KeyGroupRange { first, last })?);
            }
        }
        Ok(runs)
    }

    fn finish(
        &mut self,
        writer: PlainFileWriter,
        header: &StateFileHeader,
        state: StateHeader,
    ) -> Result<(), DowngradeError> {
        self.check_cancelled()?;
        let name = format!("{}-{}.state", self.operator.operator, self.written.len());
        let written = writer.finish(&LocalDirectory::of_copies(self.directory), &name, header, state);
        let WrittenFile { bytes, crc, .. } = written.map_err(StateFileError::Write)?;
        let location = self.directory.join(&name).display().to_string();
        let key_groups = Some(header.key_groups);
        let file = StateFile { name, shared: false, bytes, crc, key_groups, digest: None, inline: None, packed: None };
        self.written.push((location, file));
        Ok(())
    }

    fn check_cancelled(&self) -> Result<(), DowngradeError> {
        if (self.is_cancelled)() { Err(DowngradeError::Cancelled) } else { Ok(()) }
    }
}

/// An encoded key and its encoded value.
type EncodedEntry = (Vec<u8>, Vec<u8>);

/// Splits a block into its entries. A block of removed keys has no values.
fn split(block: &Block, keys: &Conversion, values: Option<&Conversion>) -> Result<Vec<EncodedEntry>, DecodeError> {
    let mut rest = block.payload();
    let mut entries = Vec::new();
    for _ in 0..block.len() {
        let (mut key, mut value) = (Vec::new(), Vec::new());
        keys.convert(&mut rest, &mut key)?;
        if let Some(values) = values {
            values.convert(&mut rest, &mut value)?;
        }
        entries.push((key, value));
    }
    if rest.is_empty() { Ok(entries) } else { Err(DecodeError::LeftOver(rest.len())) }
}
