//! The memory that the state of an executor's slots may take, and the directory for the rest.
//!
//! Stores only estimate what texts and lists take. So the executor compares its resident memory with its part of the machine, and lowers the
//! budgets before the kernel would end the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_rpc::executor::StateSpec;
use perennial_state::{Budget, SpillDirectory};
use perennial_types::config::options;
use perennial_types::{ByteSize, Configuration, SlotIndex};

/// Time that stores have to come down to a lower budget.
const SETTLING: Duration = Duration::from_secs(10);

/// State that is less than this part of the resident memory is not to blame. The estimate for a manual `Record` may be far too low.
const BLAMED_PART: u64 = 32;

pub(crate) struct StateMemory {
    spec: StateSpec,
    directory: Arc<SpillDirectory>,
    budgets: BTreeMap<SlotIndex, Arc<Budget>>,
    lowered: Option<Instant>,
    /// The log has said that memory is short, and that state is not to blame.
    has_warned: bool,
}

impl StateMemory {
    /// As a TaskManager says.
    pub(crate) fn new(spec: StateSpec) -> Self {
        Self {
            directory: SpillDirectory::below(&spec.dir),
            spec,
            budgets: BTreeMap::new(),
            lowered: None,
            has_warned: false,
        }
    }

    /// For a job that runs in its own process, on so many slots.
    pub(crate) fn local(config: &Configuration, slots: u32) -> Self {
        // No TaskManager cleans up after such a job.
        SpillDirectory::delete_abandoned(config.get(&options::IO_TMP_DIRS).as_ref());
        let size = config.get(&options::MANAGED_MEMORY_SIZE).filter(|size| size.0 > 0);
        Self::new(StateSpec {
            dir: config.get(&options::IO_TMP_DIRS).into(),
            managed_bytes: size.map_or(u64::MAX, |size| size.0 / u64::from(slots.max(1))),
            resident_bytes: u64::MAX,
        })
    }

    /// The budget of a slot, and where its stores spill.
    pub(crate) fn of(&mut self, slot: SlotIndex) -> (Arc<Budget>, Arc<SpillDirectory>) {
        let budget = self.budgets.entry(slot).or_insert_with(|| Budget::new(self.spec.managed_bytes));
        (Arc::clone(budget), Arc::clone(&self.directory))
    }

    /// Looks at the resident memory of this process.
    pub(crate) fn watch(&mut self) {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let kilobytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
        let resident = kilobytes.and_then(|number| number.parse().ok()).unwrap_or(0) << 10;
        self.keep_below_limit(resident, Instant::now()).inspect(|warning| tracing::warn!("{warning}"));
    }

    /// Returns a sentence for the log when memory has become short.
    fn keep_below_limit(&mut self, resident: u64, now: Instant) -> Option<String> {
        let limit = self.spec.resident_bytes.saturating_mul(self.budgets.len() as u64);
        let state: u64 = self.budgets.values().map(|budget| budget.used()).sum();
        let is_settling = self.lowered.is_some_and(|lowered| now < lowered + SETTLING);
        self.has_warned &= resident > limit / 10 * 8;
        if resident <= limit / 10 * 9 || self.budgets.is_empty() || is_settling {
            return None;
        }
        let size = |bytes: u64| ByteSize(bytes >> 20 << 20);
        let short =
            format!("the job uses {} of memory, and the limit for its slots is {}", size(resident), size(limit));
        if state < resident / BLAMED_PART {
            let warning = format!(
                "{short}; only {} of the used memory is keyed state, so spilling to disk cannot help",
                size(state)
            );
            return (!std::mem::replace(&mut self.has_warned, true)).then_some(warning);
        }
        self.lowered = Some(now);
        let budget = size(self.budgets.values().map(|budget| budget.halve()).sum());
        Some(format!("{short}; from now on {budget} of its state stay in memory, and the rest is spilled to disk"))
    }
}

/// Stores remove their files beside the tasks, and the process may end before they are done.
impl Drop for StateMemory {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(self.directory.path());
    }
}

#[cfg(test)]
mod tests {
    use perennial_state::{KeyedStore, StateHome};

    use super::*;

    #[test]
    fn the_budget_falls_when_the_process_is_nearly_too_large_for_its_state() {
        let spec = StateSpec { dir: std::env::temp_dir(), managed_bytes: 800_000, resident_bytes: 1_000_000 };
        let (mut memory, now) = (StateMemory::new(spec), Instant::now());
        let (budget, directory) = memory.of(SlotIndex(0));
        let mut store = KeyedStore::new(&StateHome { budget: Arc::clone(&budget), directory, ..StateHome::alone(0) });
        let mut limit_after = |resident, seconds| {
            let (before, warning) =
                (budget.limit(), memory.keep_below_limit(resident, now + Duration::from_secs(seconds)));
            assert_eq!(warning.is_some_and(|text| text.ends_with("rest is spilled to disk")), budget.limit() < before);
            budget.limit()
        };
        assert_eq!(limit_after(950_000, 0), 800_000, "there is no state to blame");
        (0..20_000u64).try_for_each(|key| store.set(key, Some(key))).unwrap();
        let used = budget.used();
        let limits = [(890_000, 0), (950_000, 1), (950_000, 5), (950_000, 12)];
        assert_eq!(limits.map(|(resident, at)| limit_after(resident, at)), [800_000, used / 2, used / 2, used / 4]);
    }

    #[test]
    fn the_log_says_once_that_memory_is_short_without_state() {
        let spec = StateSpec { dir: std::env::temp_dir(), managed_bytes: 80 << 20, resident_bytes: 100 << 20 };
        let mut memory = StateMemory::new(spec);
        memory.of(SlotIndex(0));
        let warnings = [89, 95, 85, 96, 70, 97].map(|mib| memory.keep_below_limit(mib << 20, Instant::now()));
        assert_eq!(warnings.each_ref().map(Option::is_some), [false, true, false, false, false, true]);
        assert!(
            warnings
                .into_iter()
                .flatten()
                .all(|text| text.ends_with("is keyed state, so spilling to disk cannot help"))
        );
    }
}
