//! One state at a barrier, on its way into a snapshot.

use std::io;

use crate::entries::Entries;
use crate::run::FrozenRuns;
use crate::{EntryBuffer, QueueHeader, RunHeader, RunUpload, StoreHeader};

/// What a state or a table held at a barrier, or what had changed in a table. Its entries come while the tables are swept.
pub struct Frozen {
    /// Whether it is everything; else it goes on top of what was frozen before.
    pub(crate) base: bool,
    /// The entries that are in no run.
    pub(crate) entries: Entries,
    /// Keys that are gone, and were not when the table was frozen before. One that came again is among the entries, too.
    pub(crate) removed: Option<Entries>,
    /// The runs of each store by its part, and of each queue by its name, until they are [named](Self::name_runs).
    pub(crate) runs: Vec<(Option<i64>, FrozenRuns)>,
    pub(crate) queue_runs: Vec<(String, FrozenRuns)>,
    pub(crate) named: Vec<RunHeader>,
    pub(crate) queues: Vec<QueueHeader>,
    pub(crate) stores: Vec<StoreHeader>,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) has_unique_keys: bool,
}

impl Frozen {
    /// State that is all there.
    pub fn whole(entries: EntryBuffer) -> Self {
        Self::new(true, entries.into(), None)
    }

    pub(crate) fn new(base: bool, entries: Entries, removed: Option<Entries>) -> Self {
        let (runs, queue_runs, named, queues, stores) = Default::default();
        Self {
            base,
            entries,
            removed,
            runs,
            queue_runs,
            named,
            queues,
            stores,
            memory_bytes: None,
            has_unique_keys: true,
        }
    }

    /// Adds its runs to the upload of a snapshot. Sorts the changes, and so waits for the sweeps of their tables.
    pub fn name_runs(&mut self, upload: &mut RunUpload<'_>) -> io::Result<()> {
        for ((part, runs), store) in self.runs.drain(..).zip(&self.stores) {
            let is_searchable = self.has_unique_keys || store.memory_bytes.is_none();
            let runs = upload.add(runs, part)?.into_iter();
            self.named.extend(runs.map(|(run, _)| if is_searchable { run } else { RunHeader { bytes: 0, ..run } }));
        }
        for (name, runs) in self.queue_runs.drain(..) {
            self.queues.push(QueueHeader { name, runs: upload.add(runs, None)? });
        }
        Ok(())
    }
}
