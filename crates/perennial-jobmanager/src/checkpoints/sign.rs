//! The sign of life that a cluster leaves where its jobs keep checkpoints.
//!
//! ```text
//! {execution.checkpointing.dir}/cluster-{cluster}
//! ```
//! Its leader writes the file anew every few seconds. Whoever finds the mark of a cluster in the directory of a job can tell by it whether that
//! cluster lives ([`super::predecessors`]). One file is enough for all jobs, so that it costs next to nothing in an object store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use perennial_base::unix_ms;
use perennial_state::Places;
use perennial_types::{CLUSTER_MARK, ClusterId, Home, error_chain};
use tracing::debug;

/// How often the file is written.
pub(super) const PERIOD: Duration = Duration::from_secs(2);

/// The directories in which jobs of this leader keep checkpoints.
#[derive(Debug, Default)]
pub(crate) struct InUse(Mutex<BTreeMap<String, usize>>);

/// That a job keeps its checkpoints below a directory, as long as this is there.
#[derive(Debug)]
pub(crate) struct Use {
    all: Arc<InUse>,
    directory: String,
}

impl InUse {
    /// A job keeps checkpoints below this directory of all jobs.
    pub(crate) fn by_job(self: &Arc<Self>, directory: &str) -> Use {
        self.change(|all| *all.entry(directory.to_owned()).or_default() += 1);
        Use { all: Arc::clone(self), directory: directory.to_owned() }
    }

    fn change<T>(&self, with: impl FnOnce(&mut BTreeMap<String, usize>) -> T) -> T {
        with(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for Use {
    fn drop(&mut self) {
        self.all.change(|all| {
            if let Some(count) = all.get_mut(&self.directory) {
                *count -= 1;
                if *count == 0 {
                    all.remove(&self.directory);
                }
            }
        });
    }
}

/// Name of the file of a cluster.
pub(super) fn name(cluster: ClusterId) -> String {
    format!("{CLUSTER_MARK}{cluster}")
}

/// Leaves the sign in every directory in use, and takes it away from those that no job uses any more. Ends with the leadership.
pub(crate) async fn leave(places: Places, in_use: Arc<InUse>, cluster: ClusterId) {
    // Each has a task of its own: a storage that hangs does not make another one look deserted.
    let mut writing: BTreeMap<String, tokio::task::JoinHandle<()>> = BTreeMap::new();
    loop {
        let used =
            in_use.change(|all| all.keys().filter(|used| Home::of(used) == Home::Storage).cloned().collect::<Vec<_>>());
        let left = writing.keys().filter(|known| !used.contains(known)).cloned().collect::<Vec<_>>();
        for (directory, is_used) in
            used.into_iter().map(|used| (used, true)).chain(left.into_iter().map(|left| (left, false)))
        {
            if writing.get(&directory).is_some_and(|writing| !writing.is_finished()) {
                continue;
            }
            let (places, at) = (places.clone(), directory.clone());
            let write = perennial_base::spawn_blocking(move || {
                let name = name(cluster);
                let written = places.open(&at).and_then(|storage| match is_used {
                    true => storage.put(&name, &mut [format!("{}\n", unix_ms()).into_bytes()].into_iter()),
                    false => storage.delete_all(&name),
                });
                if let Err(error) = written {
                    debug!(directory = at, error = error_chain(&error), "the sign of life cannot be left");
                }
            });
            match is_used {
                true => writing.insert(directory, write),
                false => writing.remove(&directory),
            };
        }
        tokio::time::sleep(PERIOD).await;
    }
}
