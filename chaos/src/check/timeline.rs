//! The events of a run, sorted into faults, leaderships, transactions and pauses.

use std::collections::{BTreeMap, BTreeSet};

use perennial::testing::wire::{End, Slice, Task};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::steady::Flow;
use crate::evidence::{Evidence, Phase, What};

/// A record that has waited longer for the job is late, unless the scenario says otherwise.
const LATE_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(crate) struct Timeline<'a> {
    pub(crate) faults: Vec<Fault<'a>>,
    /// Each epoch with a leader, from when a member first named that leader.
    pub(crate) reigns: Vec<Reign<'a>>,
    pub(super) tasks: Vec<(u64, &'a Task)>,
    pub(crate) transactions: Vec<Transaction<'a>>,
    /// Indices of the committed transactions, in the order of their commits.
    commits: Vec<usize>,
    /// With the pause of a restart in the first slice after it.
    pub(crate) slices: Vec<(u64, End, Slice)>,
    /// The subtasks at which a gap between records is a pause.
    steady: Vec<Flow<'a>>,
    /// Whether a checkpoint without results means that the output has paused.
    has_steady_results: bool,
    /// When the count of restarts rose, once for each.
    pub(crate) restarts: Vec<u64>,
    /// The phase of the faults.
    pub(super) from_us: u64,
    pub(super) until_us: u64,
    /// The longest pause that is ordinary at each end of the job: the 99.9th percentile of the baseline.
    ordinary: BTreeMap<End, u64>,
    pub(super) late_ms: u64,
    has_driver: bool,
}

#[derive(Debug)]
pub(crate) struct Fault<'a> {
    pub(crate) text: &'a str,
    pub(crate) from_us: u64,
    pub(crate) until_us: u64,
    /// Until when it explains a restart: for a fault that hits tasks, until the cluster is whole.
    pub(super) explains_until_us: u64,
}

#[derive(Debug)]
pub(crate) struct Reign<'a> {
    pub(crate) leader: &'a str,
    pub(crate) epoch: u64,
    pub(crate) from_us: u64,
    /// When the leader stopped answering as such, or the next one was named.
    pub(crate) until_us: u64,
}

#[derive(Debug)]
pub(crate) struct Transaction<'a> {
    pub(super) task: &'a Task,
    pub(super) checkpoint: u64,
    pub(crate) lines: &'a str,
    pub(super) prepared_us: u64,
    pub(crate) committed_us: Option<u64>,
}

/// What the job has noticed from one fault until the next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Effect {
    pub(crate) fault: String,
    pub(crate) at_ms: u64,
    /// The time until the next leader was seen.
    pub(crate) failover_ms: Option<u64>,
    pub(crate) restarts: u64,
    /// The longest time without a record at a source or sink, beyond the ordinary. `None` if none has a steady flow.
    #[serde(flatten, serialize_with = "serialize_processing_pause")]
    pub(crate) processing_pause_ms: Option<u64>,
    /// The longest time between two commits. Empty ones count only for a job that may have rare results.
    pub(crate) output_pause_ms: u64,
    /// Records that have waited too long for a source.
    pub(crate) late: u64,
    pub(crate) waited_ms: u64,
}

/// Released versions always print a number, so a second field says whether it was measured.
fn serialize_processing_pause<S: Serializer>(pause_ms: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    let mut fields = serializer.serialize_map(None)?;
    fields.serialize_entry("processing-pause-ms", &pause_ms.unwrap_or(0))?;
    fields.serialize_entry("processing-pause-measured", &pause_ms.is_some())?;
    fields.end()
}

impl<'a> Timeline<'a> {
    pub(crate) fn of(evidence: &'a Evidence) -> Self {
        let end_us = evidence.end_us();
        let mut timeline = Self {
            from_us: evidence.began(Phase::Faults).unwrap_or(end_us),
            until_us: evidence.began(Phase::Drain).unwrap_or(end_us),
            late_ms: evidence.scenario.file.expect.late.map_or(LATE_MS, |late| late.most_ms),
            has_driver: evidence.run.has_driver,
            ..Self::default()
        };
        let (mut epochs, mut restarts, mut last_slices) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
        let mut flows = BTreeMap::new();
        for event in &evidence.events {
            let us = event.us;
            match &event.what {
                What::Fault { text, may_restart } => {
                    timeline.faults.push(Fault {
                        text,
                        from_us: us,
                        until_us: end_us,
                        explains_until_us: if *may_restart { u64::MAX } else { 0 },
                    });
                }
                What::Mended(number) => {
                    timeline.faults.get_mut(*number).into_iter().for_each(|fault| fault.until_us = us)
                }
                What::View { cluster, epoch, leader: Some(leader), .. } if epochs.insert((cluster, epoch)) => {
                    timeline.reigns.last_mut().into_iter().for_each(|last| last.until_us = last.until_us.min(us));
                    timeline.reigns.push(Reign { leader, epoch: *epoch, from_us: us, until_us: end_us });
                }
                What::View { member, leader, .. } => {
                    // A leader that has lost its majority for a while goes on in its epoch.
                    let own = timeline.reigns.last_mut().filter(|reign| reign.leader == member);
                    own.into_iter().for_each(|reign| {
                        reign.until_us = if leader.is_some() { end_us } else { us.min(reign.until_us) }
                    });
                }
                What::Job { job, restarts: count, .. } => {
                    let before = restarts.insert(job, *count).unwrap_or(0);
                    timeline.restarts.extend((before..*count).map(|_| us));
                }
                What::Whole => timeline
                    .faults
                    .iter_mut()
                    .for_each(|fault| fault.explains_until_us = fault.explains_until_us.min(us)),
                What::Opened(task) => timeline.tasks.push((us, task)),
                What::Slice(number, slice) => {
                    let Some((_, task)) = timeline.tasks.get(*number) else { continue };
                    let (newest, last_us) = last_slices.entry((&task.operator, task.subtask)).or_insert((*number, us));
                    // A task that was replaced may still speak.
                    if number >= newest {
                        let pause_us = if number > newest { us - *last_us } else { slice.pause_us };
                        (*newest, *last_us) = (*number, us);
                        let slice = Slice { pause_us, ..*slice };
                        timeline.slices.push((us, task.end, slice));
                        let flow = flows.entry((&task.operator, task.subtask));
                        flow.or_insert_with(|| Flow { task, slices: Vec::new() }).slices.push((us, slice));
                    }
                }
                What::Closed(number) if last_slices.values().any(|(newest, _)| newest == number) => {
                    let Some((opened_us, task)) = timeline.tasks.get(*number) else { continue };
                    // The job has run at a lower parallelism, so the subtasks that it lacked have not paused.
                    let of_operator = last_slices.iter_mut().filter(|((operator, _), _)| **operator == task.operator);
                    of_operator
                        .filter(|(_, (_, last_us))| last_us < opened_us)
                        .for_each(|(_, (_, last_us))| *last_us = us);
                }
                What::Prepared { task, checkpoint, bytes } => {
                    let Some((_, task)) = timeline.tasks.get(*task) else { continue };
                    let lines = evidence.prepared.get(bytes.clone()).unwrap_or_default();
                    timeline.transactions.push(Transaction {
                        task,
                        checkpoint: *checkpoint,
                        lines,
                        prepared_us: us,
                        committed_us: None,
                    });
                }
                What::Committed(number) => {
                    timeline
                        .transactions
                        .get_mut(*number)
                        .into_iter()
                        .for_each(|transaction| transaction.committed_us = Some(us));
                    timeline.commits.push(*number);
                }
                _ => {}
            }
        }
        let baseline = evidence.began(Phase::Baseline).unwrap_or_default()..timeline.from_us;
        // The built-in job is steady by design, so a slow baseline cannot switch its bounds off.
        let is_built_in = !evidence.may_have_rare_results();
        let checkpoints = Vec::from_iter(timeline.committed().map(|(us, transaction)| transaction.prepared_us..us));
        timeline.steady =
            flows.into_values().filter(|it| is_built_in || it.is_steady(&baseline, &checkpoints)).collect();
        timeline.has_steady_results = is_built_in;
        for end in [End::Source, End::Sink] {
            let flows = timeline.steady.iter().filter(|flow| flow.task.end == end);
            let slices = flows.flat_map(|flow| &flow.slices).filter(|(us, _)| baseline.contains(us));
            let mut pauses: Vec<u64> = slices.map(|(.., slice)| slice.pause_us).collect();
            pauses.sort_unstable();
            timeline.ordinary.insert(end, pauses.get(pauses.len() * 999 / 1000).copied().unwrap_or_default());
        }
        timeline
    }

    /// The committed transactions with the times of their commits, in order.
    pub(crate) fn committed(&self) -> impl Iterator<Item = (u64, &Transaction<'a>)> {
        let transactions = self.commits.iter().filter_map(|number| self.transactions.get(*number));
        transactions.filter_map(|transaction| Some((transaction.committed_us?, transaction)))
    }

    /// The longest stretch of the fault phase with neither a commit nor a lasting fault: its length and its start.
    pub(super) fn longest_commit_pause(&self) -> Option<(u64, u64)> {
        let commits = self.committed().map(|(us, _)| (us, us));
        let faults = self.faults.iter().map(|fault| (fault.from_us, fault.until_us));
        let mut interruptions = Vec::from_iter(commits.chain(faults));
        interruptions.retain(|(from_us, _)| (self.from_us..self.until_us).contains(from_us));
        interruptions.sort_unstable();
        let mut start_us = self.from_us;
        let mut longest: Option<(u64, u64)> = None;
        for (from_us, until_us) in interruptions {
            longest = longest.max(Some((from_us.saturating_sub(start_us), start_us)));
            start_us = start_us.max(until_us);
        }
        longest
    }

    /// The leaderships that began while faults were injected.
    pub(crate) fn elections(&self) -> impl Iterator<Item = &Reign<'a>> {
        self.reigns.iter().filter(|reign| (self.from_us..self.until_us).contains(&reign.from_us))
    }

    /// The fault that a stretch of time is laid to: the first that began within it, else the last before it.
    fn blamed(&self, from_us: u64, until_us: u64) -> Option<usize> {
        let first = self.faults.partition_point(|fault| fault.from_us < from_us);
        let is_within = self.faults.get(first).is_some_and(|fault| fault.from_us <= until_us);
        if is_within { Some(first) } else { first.checked_sub(1) }.filter(|_| until_us <= self.until_us)
    }

    /// When the failover to a leader began. `None` for an interim leader that the same fault has killed.
    ///
    /// A driver kills some time after it is called, and one process after the other.
    fn failover_start(&self, next: &Reign<'_>) -> Option<u64> {
        let fault = self.faults.get(self.blamed(next.from_us, next.from_us)?)?;
        let Some(killed) = fault.text.strip_prefix("kill ").filter(|_| self.has_driver) else {
            return Some(fault.from_us);
        };
        let is_interim = next.until_us < fault.until_us && killed.split(", ").any(|name| name == next.leader);
        let lost = self.reigns.iter().map(|it| it.until_us).find(|us| (fault.from_us..next.from_us).contains(us));
        (!is_interim).then(|| lost.unwrap_or(fault.from_us))
    }

    pub(super) fn effects(&self) -> Vec<Effect> {
        let effect = |fault: &Fault<'_>| Effect {
            fault: fault.text.to_owned(),
            at_ms: fault.from_us / 1000,
            processing_pause_ms: (!self.steady.is_empty()).then_some(0),
            ..Effect::default()
        };
        let mut effects: Vec<Effect> = self.faults.iter().map(effect).collect();
        let mut blame = |from_us, until_us, change: &dyn Fn(&mut Effect)| {
            self.blamed(from_us, until_us).and_then(|fault| effects.get_mut(fault)).map(change);
        };
        for reign @ Reign { from_us, .. } in &self.reigns {
            let Some(start_us) = self.failover_start(reign) else { continue };
            blame(*from_us, *from_us, &|effect| _ = effect.failover_ms.get_or_insert(from_us / 1000 - start_us / 1000));
        }
        self.restarts.iter().for_each(|us| blame(*us, *us, &|effect| effect.restarts += 1));
        for flow in &self.steady {
            let ordinary_us = self.ordinary.get(&flow.task.end).copied().unwrap_or_default();
            for (us, slice) in &flow.slices {
                let beyond_ms = slice.pause_us.saturating_sub(ordinary_us) / 1000;
                blame(us.saturating_sub(slice.pause_us), *us, &|effect| {
                    effect.processing_pause_ms = effect.processing_pause_ms.max(Some(beyond_ms))
                });
            }
        }
        for (us, _, slice) in &self.slices {
            blame(us.saturating_sub(slice.waited_us), *us, &|effect| {
                effect.waited_ms = effect.waited_ms.max(slice.waited_us / 1000);
                effect.late += if slice.waited_us / 1000 > self.late_ms { slice.records } else { 0 };
            });
        }
        let outputs = self.committed().filter(|(_, it)| !self.has_steady_results || !it.lines.is_empty());
        let outputs: Vec<u64> = outputs.map(|(us, _)| us).collect();
        for (before, us) in outputs.iter().zip(outputs.iter().skip(1)) {
            blame(*before, *us, &|effect| effect.output_pause_ms = effect.output_pause_ms.max((us - before) / 1000));
        }
        effects
    }
}
