//! What is left of a source, when another number of subtasks goes on with it.

use perennial_runtime::TaskContext;

/// A split in a checkpoint, after the index of its subtask and the parallelism.
pub(super) type Assigned<S> = ((u32, u32), S);

/// Which of how many subtasks it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Share {
    pub(super) subtask: u32,
    pub(super) parallelism: u32,
}

impl Share {
    pub(super) fn of(context: &TaskContext) -> Self {
        Self { subtask: context.attempt.subtask, parallelism: context.parallelism }
    }

    /// Splits of this subtask as elements of a snapshot that all subtasks are given.
    pub(super) fn snapshot<S>(self, splits: impl Iterator<Item = S>) -> Vec<Assigned<S>> {
        splits.map(|split| ((self.subtask, self.parallelism), split)).collect()
    }

    /// The splits of this subtask, out of those of all: its own, or what `divide` gives it when there were more or fewer subtasks.
    pub(super) fn restore<S>(self, all: Vec<Assigned<S>>, divide: impl FnOnce(Vec<S>) -> Vec<S>) -> Vec<S> {
        let is_same = all.iter().all(|((_, parallelism), _)| *parallelism == self.parallelism);
        let mine = all.into_iter().filter(|((subtask, _), _)| !is_same || *subtask == self.subtask);
        let mine = mine.map(|(_, split)| split).collect();
        if is_same { mine } else { divide(mine) }
    }
}
