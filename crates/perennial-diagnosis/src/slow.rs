//! Which vertex limits the throughput of a job, and why.

use perennial_rpc::dispatcher::query::Load;
use perennial_types::layout::REQUESTS;
use perennial_types::metrics::{
    LOOKUP_WAIT_TIME, OperatorMetrics, SINK_WAIT_TIME, SLOT_BLOCKED_TIME, SLOT_BUSY_TIME, STATE_DISK_BYTES,
    STATE_DISK_READS_PER_RECORD, STATE_MEMORY_BYTES, WORK_TIME,
};
use perennial_types::{JobGraph, OperatorInfo, ShipStrategy};

use super::tasks::{Task, Vertex, own, subtasks};
use super::{Cause, bottleneck, new_cause, quoted};

/// Share of its time from which on a task does nothing else.
const BUSY_MIN: f64 = 0.9;

/// A subtask with a hot key gets so many times the records of the average other subtask.
const SKEW_MIN: f64 = 2.0;

/// With fewer records, an uneven distribution may be chance.
const SKEW_RECORDS_MIN: u64 = 50;

/// Below this share of a task's busy time, another time is clearly less.
const CLEARLY_LESS: f64 = 0.75;

/// With so many reads from the disk for each record, an operator does little else.
const DISK_READS_MIN: f64 = 0.05;

/// The vertex that the others wait for, or that does nothing but work.
pub(super) fn slowest(graph: &JobGraph, vertices: &[Vertex<'_>], job: &str) -> Option<Cause> {
    let loads: Vec<Load> = vertices.iter().map(load).collect();
    let waited_for = bottleneck(graph, &loads);
    let at = waited_for.or_else(|| loads.iter().position(|load| load.busy >= BUSY_MIN))?;
    let vertex = vertices.get(at)?;
    let task = vertex.busiest()?;
    let is_keyed = graph.edges.iter().any(|edge| edge.target == at && edge.ship == ShipStrategy::Hash);
    let rescale = format!("`perennial rescale {job} -p N` gives the operator more subtasks.");
    skew(vertex, task)
        .filter(|_| is_keyed)
        .or_else(|| sink(vertex, task, &rescale))
        .or_else(|| lookup(vertex, task, &rescale))
        .or_else(|| disk(vertex))
        .or_else(|| Some(function(vertex, task, waited_for.is_some(), &rescale)))
}

fn load(vertex: &Vertex<'_>) -> Load {
    let most = |share: fn(&Task<'_>) -> f64| vertex.tasks.iter().map(share).fold(0.0, f64::max);
    let back_pressured = most(|task| task.share(task.metrics().recent.back_pressured_ms));
    Load { busy: most(|task| task.busy()), back_pressured, ..Load::default() }
}

fn percent(share: f64) -> f64 {
    (share * 100.0).round().min(100.0)
}

/// A gauge in ms per second, as a share of the time.
fn share(task: &Task<'_>, gauge: &str) -> Option<f64> {
    task.gauge(gauge).map(|ms| ms / 1000.0)
}

/// The same, if it makes up most of the task's busy time.
fn main_share(task: &Task<'_>, gauge: &str) -> Option<f64> {
    share(task, gauge).filter(|share| *share > task.busy() / 2.0)
}

/// The task waits for the thread of a blocking sink.
fn sink(vertex: &Vertex<'_>, task: &Task<'_>, rescale: &str) -> Option<Cause> {
    let waits = percent(main_share(task, SINK_WAIT_TIME)?);
    let sinks = task.metrics().operators.iter().filter(|one| one.own_value(SINK_WAIT_TIME).is_some());
    let names = sinks.map(|one| vertex.name_of(one)).collect::<Vec<_>>().join(" or ");
    let cause = format!("{names} is the bottleneck: its task waits {waits} % of the time for the sink to write.");
    let next = format!(
        "Check the system that the sink writes to, or write larger batches. If that system has capacity, {rescale}"
    );
    Some(new_cause("slow-sink", cause, next))
}

/// The task waits for the results of async I/O.
fn lookup(vertex: &Vertex<'_>, task: &Task<'_>, rescale: &str) -> Option<Cause> {
    let waits = percent(main_share(task, LOOKUP_WAIT_TIME)?);
    let is_async = |one: &&OperatorInfo| one.states.iter().any(|state| state.name == REQUESTS);
    let names: Vec<String> = vertex.chain().iter().filter(is_async).map(|one| quoted(&one.name)).collect();
    let names = if names.is_empty() { vertex.name() } else { names.join(" or ") };
    let cause = format!("{names} is the bottleneck: its task waits {waits} % of the time for async lookups.");
    let next = format!(
        "Allow more concurrent requests with the async operator's `with_capacity`, or cache results. {rescale}"
    );
    Some(new_cause("slow-lookup", cause, next))
}

/// The functions of the task take its time, alone or with the other tasks of its slot.
fn function(vertex: &Vertex<'_>, task: &Task<'_>, is_waited_for: bool, rescale: &str) -> Cause {
    let (name, busy) = (vertex.name(), percent(task.busy()));
    let shared = share(task, WORK_TIME).zip(share(task, SLOT_BUSY_TIME));
    let shared = shared.filter(|(work, slot)| *work < slot * CLEARLY_LESS);
    let cause = match shared.map(|(work, slot)| (percent(work), percent(slot))) {
        Some((work, slot)) => format!(
            "{name} and the other tasks of its slot are the bottleneck: their thread is busy {slot} % of the time, \
             and this task alone accounts for {work} %."
        ),
        None if is_waited_for => {
            format!("{name} is the bottleneck: it is busy {busy} % of the time, and backpressures its inputs.")
        }
        None => format!("{name} is busy {busy} % of the time, which limits the job's throughput."),
    };
    let next = if main_share(task, SLOT_BLOCKED_TIME).is_some() {
        format!(
            "The job's code mostly sleeps or waits for I/O, which blocks the slot's thread. For external calls, use \
             async I/O (`unordered_wait`). In a sink that blocks, make `is_blocking` return true. Otherwise, give the \
             operator its own thread with `slot_sharing_group`. {rescale}"
        )
    } else if shared.is_some() {
        format!("{rescale} To give an operator its own thread, put it in its own `slot_sharing_group`.")
    } else {
        format!("{rescale} If the operator waits for an external system, batch its requests.")
    };
    new_cause(if is_waited_for { "bottleneck" } else { "busy" }, cause, next)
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
        "{} waits for the disk: it reads state from disk {:.0} times per 100 records. Its state has {memory:.0} MB \
         in memory and {disk:.0} MB on disk.",
        vertex.name_of(operator),
        reads(operator) * 100.0
    );
    let next = "To keep more state in memory, raise taskmanager.memory.managed.size, or add slots and raise the job's \
                parallelism with `perennial rescale`.";
    Some(new_cause("state-on-disk", cause, next))
}

/// The busiest subtask gets far more records than the others, which have time to spare.
pub(super) fn skew(vertex: &Vertex<'_>, busiest: &Task<'_>) -> Option<Cause> {
    let recent = |task: &Task<'_>| task.metrics().recent.records_in;
    // A very slow function handles too few records in the last seconds.
    let has_recent = recent(busiest) >= SKEW_RECORDS_MIN;
    let records = |task: &Task<'_>| (if has_recent { recent(task) } else { task.metrics().total.records_in }) as f64;
    let others = || vertex.tasks.iter().filter(|task| task.subtask() != busiest.subtask());
    let (count, own, rest) = (others().count() as f64, records(busiest), others().map(records).sum::<f64>());
    let others_have_time = others().map(Task::busy).sum::<f64>() < count * busiest.busy() * CLEARLY_LESS;
    if !others_have_time || own < SKEW_RECORDS_MIN as f64 || own * count < rest * SKEW_MIN {
        return None;
    }
    let cause = format!(
        "{} is the bottleneck: it gets {} % of the records, because many have the same key.",
        subtasks(&[*busiest], &vertex.name()),
        percent(own / (own + rest))
    );
    let next = "More subtasks do not help a hot key. Choose a finer key, or aggregate in two steps: first by key and a \
        random number, then by key.";
    Some(new_cause("skewed-key", cause, next))
}
