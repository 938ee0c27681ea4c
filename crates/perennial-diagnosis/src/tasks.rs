//! The tasks of a job, and why they stand still: a server that refuses, no input, a function that hangs.

use perennial_rpc::dispatcher::ExecutionSummary;
use perennial_types::layout::TRANSACTIONS;
use perennial_types::metrics::{CURRENT_CALL_TIME, OperatorMetrics, TaskMetrics};
use perennial_types::{JobGraph, JobVertex, OperatorInfo};

use super::bad_records::recent;
use super::{Cause, new_cause, quoted, span};

/// Milliseconds that a task has to be measured for before its rates say anything.
const MEASURED_MS: u64 = 3_000;

/// Share of its time that a task may work or wait for others, and have nothing to do.
const QUIET_MAX: f64 = 0.1;

/// Metric of connectors: attempts after the first, for a server that does not answer.
const RETRIES: &str = "retries";

/// A subtask that runs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Task<'a>(&'a ExecutionSummary);

impl Task<'_> {
    /// Whether it has run long enough to be judged.
    pub(super) fn is_measured(&self) -> bool {
        self.0.metrics.recent_ms >= MEASURED_MS
    }

    pub(super) fn subtask(&self) -> u32 {
        self.0.subtask
    }

    pub(super) fn attempt(&self) -> u32 {
        self.0.attempt
    }

    pub(super) fn metrics(&self) -> &TaskMetrics {
        &self.0.metrics
    }

    /// A built-in gauge of the task; `None` of jobs that were built with a release that lacks it.
    pub(super) fn gauge(&self, name: &str) -> Option<f64> {
        self.0.metrics.operators.iter().find_map(|operator| operator.own_value(name))
    }

    /// Milliseconds since it started.
    pub(super) fn age_ms(&self) -> u64 {
        let total = &self.0.metrics.total;
        total.busy_ms.saturating_add(total.back_pressured_ms).saturating_add(total.idle_ms)
    }

    pub(super) fn share(&self, ms: u64) -> f64 {
        ms as f64 / self.0.metrics.recent_ms.max(1) as f64
    }

    pub(super) fn busy(&self) -> f64 {
        self.share(self.0.metrics.recent.busy_ms)
    }

    /// Whether no record came to it or left it in the last seconds, and not for want of time.
    pub(super) fn is_quiet(&self) -> bool {
        let recent = &self.0.metrics.recent;
        recent.records_in + recent.records_out == 0
            && self.share(recent.busy_ms.max(recent.back_pressured_ms)) < QUIET_MAX
    }
}

/// A vertex with its subtasks that run.
#[derive(Debug)]
pub(super) struct Vertex<'a> {
    pub(super) about: &'a JobVertex,
    /// Vertices before it.
    pub(super) inputs: Vec<usize>,
    pub(super) tasks: Vec<Task<'a>>,
    /// Also the subtasks that have ended.
    executions: &'a [ExecutionSummary],
}

impl<'a> Vertex<'a> {
    /// Those of a job, in the order of its graph.
    pub(super) fn all(graph: &'a JobGraph, executions: &'a [ExecutionSummary]) -> Vec<Self> {
        let by_vertex: Vec<&[ExecutionSummary]> = executions.chunk_by(|one, next| one.vertex == next.vertex).collect();
        let of = |(at, about): (usize, &'a JobVertex)| {
            let inputs = graph.edges.iter().filter(|edge| edge.target == at).map(|edge| edge.source).collect();
            let own = by_vertex.iter().find(|all| all.first().is_some_and(|one| one.vertex == about.id));
            let executions = own.copied().unwrap_or_default();
            let running = executions.iter().filter(|one| !one.state.is_terminal());
            Self { about, inputs, tasks: running.map(Task).collect(), executions }
        };
        graph.vertices.iter().enumerate().map(of).collect()
    }

    pub(super) fn name(&self) -> String {
        quoted(&self.about.name)
    }

    /// Whether it reads from outside. The reader of a monitored directory has an input too: the files that it is to read.
    pub(super) fn is_source(&self) -> bool {
        self.inputs.is_empty() || self.about.name.starts_with("Source: ")
    }

    pub(super) fn busiest(&self) -> Option<&Task<'a>> {
        self.tasks.iter().max_by(|one, other| one.busy().total_cmp(&other.busy()))
    }

    /// The name of one of its operators.
    pub(super) fn name_of(&self, operator: &OperatorMetrics) -> String {
        let known = self.about.operators.iter().find(|about| about.id == operator.operator);
        known.map_or_else(|| self.name(), |about| quoted(&about.name))
    }

    /// Its operators in each subtask.
    pub(super) fn operators(&self) -> impl Iterator<Item = &OperatorMetrics> {
        self.tasks.iter().flat_map(|task| task.metrics().operators.iter())
    }

    /// The same, including the subtasks that have ended.
    pub(super) fn operators_with_ended(&self) -> impl Iterator<Item = &OperatorMetrics> {
        self.executions.iter().flat_map(|execution| execution.metrics.operators.iter())
    }

    /// Its operators as the job graph describes them.
    pub(super) fn chain(&self) -> &[OperatorInfo] {
        &self.about.operators
    }

    /// Whether it ends in a sink that shows its output with checkpoints, and has some.
    pub(super) fn has_unseen_output(&self) -> bool {
        let waits = |one: &OperatorMetrics| {
            let mut known = self.about.operators.iter().filter(|about| about.id == one.operator);
            one.records_in > 0 && known.any(|about| about.states.iter().any(|state| state.name == TRANSACTIONS))
        };
        self.operators().any(waits)
    }
}

/// What the code of an operator measures under this name; 0 where it does not.
pub(super) fn own(operator: &OperatorMetrics, name: &str) -> f64 {
    operator.own_value(name).unwrap_or_default()
}

/// `Subtask 1 of x`, `Subtasks 1, 2 and 5 more of x`.
pub(super) fn subtasks(tasks: &[Task<'_>], of: &str) -> String {
    const NAMED: usize = 3;
    let named: Vec<String> = tasks.iter().take(NAMED).map(|task| task.subtask().to_string()).collect();
    let more = tasks.len().saturating_sub(NAMED);
    match (named.as_slice(), more) {
        ([one], _) => format!("Subtask {one} of {of}"),
        ([first @ .., last], 0) => format!("Subtasks {} and {last} of {of}", first.join(", ")),
        (all, more) => format!("Subtasks {} and {more} more of {of}", all.join(", ")),
    }
}

/// A server of a source or sink that does not do as it is asked.
pub(super) fn server(vertices: &[Vertex<'_>]) -> Option<Cause> {
    let stands = |operator: &&OperatorMetrics| own(operator, RETRIES) > 0.0 && operator.recent_in == 0;
    let find = |vertex: &Vertex<'_>| {
        let waits = vertex.tasks.iter().any(|task| task.busy() > 0.5 || task.metrics().input_queue > 0);
        let operator = vertex.operators().filter(|_| waits).find(stands)?;
        Some((vertex.name_of(operator), own(operator, RETRIES)))
    };
    let (name, retries) = vertices.iter().find_map(find)?;
    let cause = format!(
        "The external system that {name} connects to rejects requests or does not respond (retries: \
        {retries})."
    );
    Some(new_cause("server", cause, "The TaskManager's log shows the errors: `perennial log tail NAME`."))
}

/// Nothing goes on, because there is nothing to read.
pub(super) fn no_input(vertices: &[Vertex<'_>]) -> Option<Cause> {
    let mut tasks = vertices.iter().flat_map(|vertex| &vertex.tasks).peekable();
    tasks.peek()?;
    if !tasks.all(Task::is_quiet) {
        return None;
    }
    let mut sources = vertices.iter().filter(|vertex| vertex.inputs.is_empty() && !vertex.tasks.is_empty());
    // Records that a source cannot read do not count as its input.
    let skips = |task: &Task<'_>| task.metrics().operators.first().is_some_and(|head| recent(task, head).0 > 0.0);
    if sources.clone().flat_map(|source| &source.tasks).any(skips) {
        return None;
    }
    let source = sources.next()?;
    let read: u64 = source.tasks.iter().map(|task| task.metrics().total.records_in).sum();
    let ms = source.tasks.iter().map(|task| if read == 0 { task.age_ms() } else { task.metrics().recent_ms });
    let time = span(ms.max().unwrap_or_default());
    let name = source.name();
    let cause = match read {
        0 => format!("{name} has read no record since it started {time} ago: there is nothing for it to read."),
        _ => format!("{name} has read no record in the last {time}: there is nothing new for it to read."),
    };
    Some(new_cause("no-input", cause, "Check the source's path or topic, and its start position."))
}

/// A task that has not returned from the job's code for at least `min_ms`.
pub(super) fn hung(vertices: &[Vertex<'_>], min_ms: u64) -> Option<Cause> {
    vertices.iter().find_map(|vertex| {
        let in_call = |task: &Task<'_>| task.gauge(CURRENT_CALL_TIME).unwrap_or_default() as u64;
        let hung: Vec<Task<'_>> = vertex.tasks.iter().copied().filter(|task| in_call(task) >= min_ms).collect();
        let time = span(hung.iter().map(in_call).min()?);
        let (who, verb) = (subtasks(&hung, &vertex.name()), if hung.len() == 1 { "has" } else { "have" });
        let cause = format!("{who} {verb} not returned from the job's code for {time}: a function hangs.");
        let next = "Look for an endless loop or a call without a timeout. The TaskManager's log (`perennial log tail \
        NAME`) shows whether the function is computing or waiting.";
        Some(new_cause("hung-function", cause, next))
    })
}
