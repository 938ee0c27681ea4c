//! What the tasks of a job do: who has nothing to do, who is too slow, and why.

use perennial_types::layout::TRANSACTIONS;
use perennial_types::metrics::{
    OperatorMetrics, STATE_DISK_BYTES, STATE_DISK_READS_PER_RECORD, STATE_MEMORY_BYTES, TaskMetrics,
};
use perennial_types::{JobGraph, JobVertex, ShipStrategy};

use super::{Cause, quoted, span};
use crate::dispatcher::ExecutionSummary;
use crate::dispatcher::query::{Load, bottleneck};

/// Milliseconds that a task has to be measured for before its rates say anything.
const MEASURED_MS: u64 = 3_000;

/// Share of its time that a task may work or wait for others, and have nothing to do.
const QUIET_MAX: f64 = 0.1;

/// Share of its time from which on a task does nothing else.
const BUSY_MIN: f64 = 0.9;

/// How many times its fair share of the records a subtask gets if many have one key.
const SKEW_MIN: f64 = 1.5;

/// With so many reads from the disk for each record, an operator does little else.
const DISK_READS_MIN: f64 = 0.05;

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

    pub(super) fn metrics(&self) -> &TaskMetrics {
        &self.0.metrics
    }

    fn share(&self, ms: u64) -> f64 {
        ms as f64 / self.0.metrics.recent_ms.max(1) as f64
    }

    fn busy(&self) -> f64 {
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
    about: &'a JobVertex,
    /// Vertices before it.
    pub(super) inputs: Vec<usize>,
    pub(super) tasks: Vec<Task<'a>>,
}

impl<'a> Vertex<'a> {
    /// Those of a job, in the order of its graph.
    pub(super) fn all(graph: &'a JobGraph, executions: &'a [ExecutionSummary]) -> Vec<Self> {
        let by_vertex: Vec<&[ExecutionSummary]> = executions.chunk_by(|one, next| one.vertex == next.vertex).collect();
        let of = |(at, about): (usize, &'a JobVertex)| {
            let inputs = graph.edges.iter().filter(|edge| edge.target == at).map(|edge| edge.source).collect();
            let own = by_vertex.iter().find(|all| all.first().is_some_and(|one| one.vertex == about.id));
            let running = own.into_iter().copied().flatten().filter(|one| !one.state.is_terminal());
            Self { about, inputs, tasks: running.map(Task).collect() }
        };
        graph.vertices.iter().enumerate().map(of).collect()
    }

    pub(super) fn name(&self) -> String {
        quoted(&self.about.name)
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
    let cause = format!("The server of {name} refuses or does not answer: {retries} attempts were in vain.");
    Some(Cause::new("server", cause, "The log of the TaskManager has its answers: `perennial log tail NAME`."))
}

/// Nothing goes on, because there is nothing to read.
pub(super) fn no_input(vertices: &[Vertex<'_>]) -> Option<Cause> {
    let mut tasks = vertices.iter().flat_map(|vertex| &vertex.tasks).peekable();
    tasks.peek()?;
    if !tasks.all(Task::is_quiet) {
        return None;
    }
    let source = vertices.iter().find(|vertex| vertex.inputs.is_empty() && !vertex.tasks.is_empty())?;
    let read: u64 = source.tasks.iter().map(|task| task.metrics().total.records_in).sum();
    let ms = source.tasks.iter().map(|task| task.metrics()).map(|metrics| match read {
        0 => metrics.total.busy_ms + metrics.total.back_pressured_ms + metrics.total.idle_ms,
        _ => metrics.recent_ms,
    });
    let time = span(ms.max().unwrap_or_default());
    let name = source.name();
    let cause = match read {
        0 => format!("{name} has read no record since it started {time} ago: there is nothing for it to read."),
        _ => format!("{name} has read no record in the last {time}: there is nothing new for it to read."),
    };
    Some(Cause::new("no-input", cause, "Look at what it reads: the path or topic, and where in it the source begins."))
}

/// The vertex that the others wait for, or that does nothing but work.
pub(super) fn slowest(graph: &JobGraph, vertices: &[Vertex<'_>], job: &str) -> Option<Cause> {
    let load = |vertex: &Vertex<'_>| {
        let mut load = Load::default();
        vertex.tasks.iter().for_each(|task| load.add(task.0.state, task.metrics()));
        load
    };
    let loads: Vec<Load> = vertices.iter().map(load).collect();
    let percent = |share: f64| (share * 100.0).round().min(100.0);
    let rescale = format!(
        "`perennial rescale {job} -p N` gives it more subtasks. If it waits for a server, ask for more at a time."
    );
    if let Some((at, vertex)) = bottleneck(graph, &loads).and_then(|at| Some((at, vertices.get(at)?))) {
        if let Some(cause) = skew(graph, at, vertex).or_else(|| disk(vertex)) {
            return Some(cause);
        }
        let busy = percent(loads.get(at)?.busy);
        let cause =
            format!("{} is the bottleneck: it works {busy} % of its time, and those before it wait.", vertex.name());
        return Some(Cause::new("bottleneck", cause, rescale));
    }
    let (vertex, load) = vertices.iter().zip(&loads).find(|(_, load)| load.busy >= BUSY_MIN)?;
    let cause = format!("{} works {} % of its time: the job gets no faster.", vertex.name(), percent(load.busy));
    disk(vertex).or_else(|| Some(Cause::new("busy", cause, rescale)))
}

/// Many records of a slow vertex have keys whose state is not in memory.
fn disk(vertex: &Vertex<'_>) -> Option<Cause> {
    let reads = |operator: &OperatorMetrics| own(operator, STATE_DISK_READS_PER_RECORD);
    let operator = vertex.operators().find(|operator| reads(operator) >= DISK_READS_MIN)?;
    let [memory, disk] = [STATE_MEMORY_BYTES, STATE_DISK_BYTES].map(|name| {
        let subtasks = vertex.operators().filter(|other| other.operator == operator.operator);
        subtasks.map(|other| own(other, name)).sum::<f64>() / 1e6
    });
    let cause = format!(
        "{} waits for the disk: 100 records cost {:.0} reads of state. It has {memory:.0} MB in memory and \
         {disk:.0} MB on disk.",
        vertex.name_of(operator),
        reads(operator) * 100.0
    );
    let next = "Raise taskmanager.memory.managed.size, or give the job more slots and `perennial rescale` it.";
    Some(Cause::new("state-on-disk", cause, next))
}

/// One subtask has most of the work, since keys are not alike.
fn skew(graph: &JobGraph, at: usize, vertex: &Vertex<'_>) -> Option<Cause> {
    let is_keyed = graph.edges.iter().any(|edge| edge.target == at && edge.ship == ShipStrategy::Hash);
    let most = vertex.tasks.iter().max_by(|one, other| one.busy().total_cmp(&other.busy()))?;
    let records = |task: &Task<'_>| task.metrics().recent.records_in as f64;
    let all: f64 = vertex.tasks.iter().map(records).sum();
    let share = records(most) / all.max(1.0);
    let others = vertex.tasks.iter().filter(|task| task.subtask() != most.subtask());
    let others_rest = others.clone().all(|task| task.busy() < most.busy() / 2.0);
    if !is_keyed || others.count() == 0 || !others_rest || share * (vertex.tasks.len() as f64) < SKEW_MIN {
        return None;
    }
    let cause = format!(
        "{} is the bottleneck: it gets {:.0} % of the records, because many have the same key.",
        subtasks(&[*most], &vertex.name()),
        share * 100.0
    );
    let next = "Choose a finer key, or count in two steps: first by key and a random number, then by key.";
    Some(Cause::new("skewed-key", cause, next))
}
