//! What the transactions of a subtask are called.

use std::collections::BTreeSet;

use perennial::TaskContext;
use perennial_types::{JobId, OperatorId};

/// What this subtask calls its transactions.
///
/// The parallelism is part of the names: what a checkpoint has under the names of this subtask is then among what this subtask commits, whichever
/// way the parallelism has changed since. So it may use all other names at once. The attempt is part of them too: one that is only believed dead
/// begins no transaction under a name of its successor, which would abort what is there.
#[derive(Debug, Clone, Default)]
pub(super) struct Names {
    /// The configured prefix and a dash, or nothing.
    pub(super) prefix: String,
    /// How they begin with the first versions of this library, and in a job without a cluster.
    pub(super) released: String,
    /// How the names of all subtasks of the operator begin. Job and cluster are in it: two clusters may have jobs with the same id.
    pub(super) operator: String,
    /// How they began before, in another cluster, under another prefix or with an older version of this library.
    pub(super) former: Vec<String>,
    pub(super) parallelism: u32,
    pub(super) subtask: u32,
    pub(super) attempt: u32,
}

/// Attempts after which names come again: an attempt that was given up so long ago is dead. Brokers remember each name for a week.
const ATTEMPTS: u32 = 16;

impl Names {
    /// The names of a task.
    pub(super) fn new(task: &TaskContext, operator: OperatorId, prefix: Option<&str>) -> Self {
        let prefix = prefix.map(|prefix| format!("{prefix}-")).unwrap_or_default();
        let released = format!("{}-{operator}", task.job);
        let cluster = task.cluster.map(|cluster| format!("-{cluster}")).unwrap_or_default();
        let operator = format!("{prefix}{released}{cluster}");
        let (former, attempt) = (Vec::new(), task.attempt.attempt % ATTEMPTS);
        Self {
            prefix,
            released,
            operator,
            former,
            parallelism: task.parallelism,
            subtask: task.attempt.subtask,
            attempt,
        }
    }

    /// Of the names that a checkpoint knows, keeps those under which this job alone may have left something.
    pub(super) fn keep_former(&mut self, may_be_alive: bool) {
        let former = std::mem::take(&mut self.former).into_iter();
        let is_ours = |former: &String| former.contains(&self.released) && *former != self.operator;
        self.former = former.filter(|former| !may_be_alive && is_ours(former)).collect();
        self.former.sort_unstable();
        self.former.dedup();
    }

    /// How names of the same operator begin that another job has with the first versions of this library.
    pub(super) fn released_by(&self, job: &str) -> String {
        let (_, operator) = self.released.split_once('-').unwrap_or_default();
        format!("{job}-{operator}")
    }

    /// Whether a transaction is of the same operator, in any job.
    pub(super) fn is_of_operator(&self, name: &str) -> bool {
        self.released.split_once('-').is_some_and(|(_, operator)| name.contains(operator))
    }

    pub(super) fn of(&self, slot: usize) -> String {
        let Self { operator, parallelism, subtask, attempt, .. } = self;
        format!("{operator}-{parallelism}-{subtask}-{attempt}-{slot}")
    }

    /// Parallelism, subtask and attempt in the name of a transaction of this operator.
    pub(super) fn owner(&self, name: &str) -> Option<(u32, u32, u32)> {
        owner(&self.operator, name)
    }

    /// Whether an attempt of this subtask that came before, or this one, has begun the transaction. If this attempt is the one that is believed dead,
    /// it leaves those of its successors alone.
    pub(super) fn is_left_here(&self, name: &str) -> bool {
        self.owner(name).is_some_and(|(parallelism, subtask, attempt)| {
            let age = (self.attempt + ATTEMPTS).saturating_sub(attempt) % ATTEMPTS;
            (parallelism, subtask) == (self.parallelism, self.subtask) && age < ATTEMPTS / 2
        })
    }

    /// Whether this subtask looks after a transaction, whoever has begun it: of each operator's, one does.
    pub(super) fn is_looked_after(&self, name: &str) -> bool {
        let owner = self.owner(name).or_else(|| self.former.iter().find_map(|operator| owner(operator, name)));
        owner.is_some_and(|(_, subtask, _)| subtask.checked_rem(self.parallelism) == Some(self.subtask))
    }

    /// Whether a transaction is one that this subtask looks after, and no subtask of this parallelism ends it when it is opened.
    pub(super) fn is_remains(&self, name: &str) -> bool {
        self.is_looked_after(name) && self.owner(name).is_none_or(|(parallelism, ..)| parallelism != self.parallelism)
    }

    /// The names, without their slots, of all attempts that this subtask may look after, at its own and the restored parallelism.
    pub(super) fn stems(&self, restored_parallelism: u32) -> Vec<String> {
        let mut stems = Vec::new();
        for operator in self.former.iter().chain([&self.operator]) {
            for parallelism in BTreeSet::from([self.parallelism, restored_parallelism]) {
                for subtask in (self.subtask..parallelism).step_by(self.parallelism.max(1) as usize) {
                    stems.extend((0..ATTEMPTS).map(|attempt| format!("{operator}-{parallelism}-{subtask}-{attempt}")));
                }
            }
        }
        stems
    }

    /// The job whose transactions have names that begin so.
    pub(super) fn job(operator: &str) -> &str {
        operator.split('-').find(|part| part.parse::<JobId>().is_ok()).unwrap_or(operator)
    }

    /// The slot in a name of this attempt.
    pub(super) fn slot(&self, name: &str) -> Option<usize> {
        let (_, slot) = name.rsplit_once('-')?;
        slot.parse().ok().filter(|slot| self.of(*slot) == name)
    }
}

/// Parallelism, subtask and attempt in a name that begins so.
pub(super) fn owner(operator: &str, name: &str) -> Option<(u32, u32, u32)> {
    let mut parts = name.strip_prefix(operator)?.strip_prefix('-')?.split('-');
    let owner = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    (parts.count() == 1).then_some(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtask_knows_its_names() {
        let names =
            Names { operator: "job-sink".to_owned(), parallelism: 4, subtask: 2, attempt: 1, ..Names::default() };
        assert_eq!(names.of(7), "job-sink-4-2-1-7");
        let slots = ["job-sink-4-2-1-7", "job-sink-4-3-1-7", "job-sink-8-2-1-7", "job-sink-4-2-0-7"];
        assert_eq!(slots.map(|name| names.slot(name)), [Some(7), None, None, None]);
        let owners = ["job-sink-8-2-3-0", "job-sink-8-2-0", "job-sink2-8-2-0-0", "job-sink-8-2-0-1-0"];
        assert_eq!(owners.map(|name| names.owner(name)), [Some((8, 2, 3)), None, None, None]);
        let names_of = ["job-sink-4-2-1-7", "job-sink-8-6-3-0", "job-sink-8-3-3-0", "job-sink2-4-2-1-7"];
        assert_eq!(names_of.map(|name| names.is_looked_after(name)), [true, true, false, false]);
    }

    #[test]
    fn an_attempt_leaves_the_transactions_of_its_successors_alone() {
        let names = Names { operator: "sink".to_owned(), parallelism: 4, subtask: 2, attempt: 1, ..Names::default() };
        let left = [1, 0, 15, 2, 3].map(|attempt| names.is_left_here(&format!("sink-4-2-{attempt}-0")));
        assert_eq!(left, [true, true, true, false, false]);
        assert!(!names.is_left_here("sink-4-3-0-0") && !names.is_left_here("sink-8-2-0-0"));
    }

    #[test]
    fn what_was_left_under_former_names_is_looked_after_by_one_subtask() {
        let (operator, former) = ("job-sink-here".to_owned(), vec!["job-sink-there".to_owned(), "job-sink".to_owned()]);
        let names = Names { operator, former, parallelism: 4, subtask: 2, attempt: 1, ..Names::default() };
        let left = ["job-sink-there-4-2-0-0", "job-sink-8-6-0-0", "job-sink-here-8-2-0-0", "job-sink-here-4-2-0-0"];
        assert_eq!(left.map(|name| names.is_remains(name)), [true, true, true, false]);
        let others = ["job-sink-there-4-1-0-0", "job-sink-elsewhere-4-2-0-0", "job-sink-8-3-0-0"];
        assert_eq!(others.map(|name| names.is_looked_after(name)), [false; 3]);
    }
}
