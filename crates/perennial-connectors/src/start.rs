//! What a sink does when the output is not as its job needs it, which goes on from a savepoint or checkpoint of another one.

use perennial::{JobOrigin, PreparedOutput, RuntimeContext, SuppressRestarts, UserError};

use crate::turn::{History, Turn, Written};

/// How a subtask of a sink begins.
#[derive(Default)]
pub(crate) struct Start {
    /// From the moment before the sink is opened.
    context: Option<RuntimeContext>,
    /// Of the restored snapshot.
    restored: History,
    /// Of the job.
    history: History,
    /// Whether the sink has a part in a checkpoint of the job. What it makes visible before is of the restored snapshot.
    has_part: bool,
    /// What the output was last told.
    said: Written,
}

impl Start {
    /// Starts with the lineage in the restored snapshot. Releases before f8346b3 stored none, so only their job is known.
    pub(crate) fn new(context: &RuntimeContext, restored: Option<&History>) -> Self {
        let job = || context.origin().and_then(|origin| origin.job).map(|job| job.to_string()).unwrap_or_default();
        let restored = restored.cloned().unwrap_or_else(|| History::of(Turn::uncounted(job())));
        let history = History::of(Turn::first(context.task()));
        Self { context: Some(context.clone()), restored, history, ..Self::default() }
    }

    /// The job of a snapshot without lineage. If the leader did not name it, it is the job of a restored transaction.
    #[cfg(any(feature = "kafka", feature = "mysql", feature = "postgres"))]
    pub(crate) fn infer_restored_job(&mut self, of_transaction: Option<&str>) -> Option<&str> {
        if self.restored.turn.name().is_empty() {
            self.restored = History::of(Turn::uncounted(of_transaction?.to_owned()));
        }
        Some(self.restored.turn.name())
    }

    /// Begins anew or with a checkpoint, and with what was found in the output if the job starts so. Returns what the checkpoint does not know: it was
    /// written since.
    pub(crate) fn begin<'a>(&mut self, checkpoint: Option<u64>, found: &'a [Written]) -> Option<&'a Written> {
        if let Some(checkpoint) = checkpoint {
            self.history = std::mem::take(&mut self.history).going_back_to(&self.restored, checkpoint);
        }
        // Earlier attempts of a job may have written at the end of its input.
        let is_own = |found: &Written| {
            found.turn.name() == self.history.turn.name() && !self.is_of_earlier_restore(checkpoint, found)
        };
        let others = found.iter().filter(|found| !is_own(found));
        // What would be there twice is said before what would be missing.
        let since = checkpoint.and_then(|checkpoint| {
            others.filter(|found| self.restored.misses(checkpoint, found)).min_by_key(|found| found.is_end)
        });
        found.iter().for_each(|found| self.history.found(found));
        if since.is_some() {
            // The job ends for this reason, or accepts it. Who starts from its checkpoints need not accept it again.
            self.history.settle();
        }
        since
    }

    /// Whether output under this job's name comes from an earlier restore of the same backup, which may have had the same cluster id.
    /// This job has completed no checkpoint in this cluster, so it has committed nothing for a later one.
    fn is_of_earlier_restore(&self, checkpoint: Option<u64>, found: &Written) -> bool {
        let restored = &self.restored.turn;
        let is_inherited = restored.job() == found.turn.job() && restored.name() != found.turn.name();
        self.is_of_job() && is_inherited && checkpoint.is_some_and(|checkpoint| found.checkpoint > checkpoint)
    }

    /// Whether the restored checkpoint knows nothing of what was written.
    #[cfg(any(feature = "kafka", feature = "mysql", feature = "postgres"))]
    pub(crate) fn is_since(&self, checkpoint: u64, written: &Written) -> bool {
        self.restored.misses(checkpoint, written)
    }

    /// Whose snapshot is restored.
    pub(crate) fn restored(&self) -> &Turn {
        &self.restored.turn
    }

    /// What the next checkpoint has.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// The sink prepares output of its own.
    pub(crate) fn take_part(&mut self) {
        self.has_part = true;
    }

    /// The sink makes output visible that was prepared for this checkpoint. Returns what the output has to say of that, if it does not say enough: of the
    /// job itself, its first output does, and all that `is_named` after its checkpoint.
    pub(crate) fn write(&mut self, checkpoint: u64, is_named: bool) -> Option<Written> {
        let turn = if self.has_part { &self.history.turn } else { &self.restored.turn };
        let written = Written { turn: turn.clone(), checkpoint, is_end: false };
        if self.has_part {
            self.history.settle();
        }
        let is_known =
            written.turn == self.said.turn && ((self.has_part && is_named) || checkpoint <= self.said.checkpoint);
        if is_known {
            return None;
        }
        self.said.clone_from(&written);
        Some(written)
    }

    pub(crate) fn origin(&self) -> Option<&JobOrigin> {
        self.context.as_ref()?.origin()
    }

    /// Whether this attempt begins with what the job was started from.
    pub(crate) fn is_of_job(&self) -> bool {
        self.origin().is_some()
    }

    /// What is known of the output that is restored.
    pub(crate) fn output(&self) -> PreparedOutput {
        self.origin().map(|origin| origin.output).unwrap_or_default()
    }

    /// Whether the job goes on whatever is wrong with its output.
    pub(crate) fn accepts_all(&self) -> bool {
        self.context.as_ref().is_some_and(|context| context.task().accepts_inexact_output())
    }

    /// Why output may be lost, beyond what the sink itself knows, for people.
    pub(crate) fn cause_of_loss(&self) -> Option<&'static str> {
        (self.output() == PreparedOutput::Doubtful).then_some(
            "The job may have restarted from a checkpoint older than this savepoint, and discarded those records",
        )
    }

    /// What to do when the output has more than is restored, for people.
    pub(crate) fn where_to_start(&self) -> String {
        self.context.as_ref().map(RuntimeContext::where_to_start).unwrap_or_default()
    }

    /// Ends the job because records would be missing or there twice, unless it accepts that: then the problem is logged.
    pub(crate) fn refuse(&self, problem: &str) -> Result<(), UserError> {
        match &self.context {
            Some(context) => context.on_inexact_output(problem),
            None => Err(SuppressRestarts::new(problem).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::JobId;

    use super::*;

    /// How a job begins, from a checkpoint with this history or anew.
    fn start(job: u8, restored: Option<&History>) -> Start {
        let any = RuntimeContext::for_tests();
        let mut task = any.task().clone();
        task.job = JobId::from_bytes([job; 16]);
        let context = RuntimeContext::new(task, any.operator(), any.metrics().clone(), any.waker());
        Start::new(&context.starting_from(restored.map(|_| JobOrigin::default())), restored)
    }

    #[test]
    fn a_second_restore_of_a_backup_finds_the_output_of_the_first() {
        let backed_up = History::of(format!("1-{}-{}", "01".repeat(16), "09".repeat(16)).parse().unwrap());
        for (checkpoint, is_refused) in [(0, false), (6, true), (7, true)] {
            let mut first = start(1, Some(&backed_up));
            first.begin(Some(5), &[]);
            first.take_part();
            let found = [first.write(checkpoint, true).unwrap()];
            assert_eq!(start(1, Some(&backed_up)).begin(Some(5), &found).is_some(), is_refused, "{checkpoint}");
        }
    }

    #[test]
    fn what_a_job_has_accepted_its_successors_need_not_accept_again() {
        let mut first = start(1, None);
        first.begin(None, &[]);
        first.take_part();
        let written = first.write(5, true).unwrap();
        for since in [Written { checkpoint: 9, ..written.clone() }, Written { is_end: true, checkpoint: 3, ..written }]
        {
            let found = [since.clone()];
            let mut next = start(2, Some(first.history()));
            assert_eq!(next.begin(Some(5), &found), Some(&since));
            assert_eq!(start(3, Some(next.history())).begin(Some(6), &found), None);
            assert_eq!(start(3, Some(first.history())).begin(Some(5), &found), Some(&since), "another has to");
        }
    }
}
