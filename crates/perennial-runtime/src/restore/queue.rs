//! The time queue of a restored store.

use perennial_state::{DueTimes, KeyedStore, Run, StateHeader, TimeQueue};
use perennial_types::{Key, Record, error_chain};

use super::keyed::StateOfFile;
use super::{Restored, StateContext};
use crate::TaskError;

impl StateContext {
    /// Opens the queue `name` of a state. If the checkpoint lacks it, or it cannot be opened, the whole store is read instead. So `name`
    /// has to include every setting that `times` depends on.
    #[cold]
    #[inline(never)]
    pub(crate) fn take_queue<K: Key, V: Record>(
        &self,
        state: &str,
        name: &str,
        store: &mut KeyedStore<K, V>,
        times: DueTimes<'_, V>,
    ) -> Result<TimeQueue<K>, TaskError> {
        let open = |runs| TimeQueue::open(name, &self.home, runs).map_err(|error| self.error(error));
        match self.queue_runs(state, name).and_then(|runs| runs.map(open).transpose()) {
            Ok(Some(queue)) => return Ok(queue),
            Ok(None) => {}
            Err(error) => warn_of_rebuild(&error),
        }
        store.finish_loading().and_then(|()| TimeQueue::of(name, store, times)).map_err(|error| self.error(error))
    }

    /// None unless every former subtask that had entries has stored the queue.
    fn queue_runs(&self, state: &str, name: &str) -> Result<Option<Vec<(Run, u64)>>, TaskError> {
        let Restored::From(restored) = &self.restored else { return Ok(None) };
        let mut queues = Vec::new();
        for StateOfFile { header, conversion, .. } in self.files_of(restored, state)?.into_iter().flatten() {
            let StateHeader { entries, runs, .. } = header;
            match header.queues.iter().find(|queue| queue.name == name && conversion.is_none()) {
                Some(queue) => queues.push(queue),
                None if *entries == 0 && runs.is_empty() => {}
                None => return Ok(None),
            }
        }
        let named = Vec::from_iter(queues.iter().flat_map(|queue| &queue.runs).map(|(run, consumed)| (run, *consumed)));
        let runs = self.restore_each(restored, &named).map_err(|error| self.error(error))?;
        Ok((!queues.is_empty()).then_some(runs))
    }
}

fn warn_of_rebuild(error: &TaskError) {
    tracing::warn!("a timer queue cannot be opened, so it is rebuilt from the state: {}", error_chain(error));
}
