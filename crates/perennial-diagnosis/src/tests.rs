//! Jobs that are odd, each with the sentence that it gets.

use std::collections::BTreeMap;

use perennial_types::layout::{StateLayout, TRANSACTIONS};
use perennial_types::metrics::{
    CURRENT_CALL_TIME, FUTURE_TIMESTAMPS, INVALID_FIELDS, LATE_UPDATES, LOOKUP_WAIT_TIME, MetricKind, NEXT_EVENT_TIMER,
    NEXT_PROCESSING_TIMER, NO_WATERMARK, OperatorMetrics, REJECTED_ROWS, SEND_ERRORS, SILENT_SPLITS, SINK_WAIT_TIME,
    SLOT_BLOCKED_TIME, SLOT_BUSY_TIME, UserMetric, WORK_TIME,
};
use perennial_types::{
    CheckpointId, CheckpointStats, ExecutionAttemptId, ExecutionState, FailedTask, JobEdge, JobException, JobId,
    JobVertex, MaxParallelism, OperatorId, OperatorInfo, ShipStrategy, StateTimes, SubtaskCheckpoint, TaskCounts,
    TaskMetrics, WaitCause,
};

use super::*;

/// 2026-12-23 10:00:00.
pub(crate) const NOW_MS: u64 = 1_798_020_000_000;
const NOW: i64 = NOW_MS as i64;

/// A job that is well: a source with two subtasks, and a window behind an exchange by key.
pub(crate) struct Job {
    pub(crate) summary: JobSummary,
    pub(crate) graph: JobGraph,
    pub(crate) executions: Vec<ExecutionSummary>,
    pub(crate) checkpoints: CheckpointStatistics,
    pub(crate) takes_checkpoints: bool,
    pub(crate) exceptions: Vec<ExceptionEntry>,
}

const SOURCE: &str = "Source: orders";
const WINDOW: &str = "Count";

fn operator(name: &str, watermark: i64) -> OperatorMetrics {
    OperatorMetrics {
        operator: OperatorId::of_uid(name),
        records_in: 5_000,
        records_out: 50,
        recent_in: 500,
        recent_out: 5,
        input_watermark: watermark,
        output_watermark: watermark,
        late_records_dropped: 0,
        records_in_errors: 0,
        own: Vec::new(),
    }
}

impl Job {
    pub(crate) fn new() -> Self {
        let vertex = |name: &str| JobVertex {
            id: OperatorId::of_uid(name).into(),
            name: name.to_owned(),
            parallelism: 2,
            max_parallelism: MaxParallelism::default_for(2),
            max_parallelism_is_set: false,
            slot_sharing_group: "default".to_owned(),
            operators: vec![OperatorInfo::new(name, name)],
        };
        let execution = |name: &str, subtask| ExecutionSummary {
            vertex: OperatorId::of_uid(name).into(),
            subtask,
            attempt: 0,
            state: ExecutionState::Running,
            taskmanager: None,
            host: String::new(),
            endpoint: String::new(),
            times: StateTimes::default(),
            start_ms: None,
            end_ms: None,
            metrics: TaskMetrics {
                total: TaskCounts { records_in: 5_000, records_out: 5_000, ..TaskCounts::default() },
                recent: TaskCounts { records_in: 500, records_out: 500, busy_ms: 1_000, ..TaskCounts::default() },
                recent_ms: 5_000,
                input_watermark: NOW - 1_000,
                output_watermark: NOW - 1_000,
                operators: [operator(name, NOW - 1_000)].into(),
                ..TaskMetrics::default()
            },
            failure: String::new(),
        };
        let executions = [(SOURCE, 0), (SOURCE, 1), (WINDOW, 0), (WINDOW, 1)];
        let mut job = Self {
            summary: JobSummary {
                job: JobId::from_bytes([7; 16]),
                name: "orders".to_owned(),
                status: JobStatus::Running,
                start_ms: NOW_MS - 60_000,
                end_ms: None,
                modified_ms: NOW_MS - 50_000,
                tasks: BTreeMap::new(),
                slots_needed: 2,
                waiting_for: String::new(),
                wait_cause: None,
                failure: String::new(),
                restarts: 0,
            },
            graph: JobGraph {
                name: "orders".to_owned(),
                vertices: vec![vertex(SOURCE), vertex(WINDOW)],
                edges: vec![JobEdge { source: 0, target: 1, ship: ShipStrategy::Hash }],
                structural_hash: 0,
                config: BTreeMap::new(),
                run_version_max: None,
            },
            executions: executions.map(|(name, subtask)| execution(name, subtask)).into(),
            checkpoints: CheckpointStatistics::default(),
            takes_checkpoints: true,
            exceptions: Vec::new(),
        };
        job.windows_wait_until(NOW + 2_000);
        job
    }

    pub(crate) fn symptoms(&self) -> Symptoms<'_> {
        let Self { summary, graph, executions, checkpoints, takes_checkpoints, exceptions } = self;
        let takes_checkpoints = *takes_checkpoints;
        Symptoms { summary, graph, executions, checkpoints, takes_checkpoints, exceptions, now_ms: NOW_MS }
    }

    fn task(&mut self, at: usize) -> &mut TaskMetrics {
        &mut self.executions[at].metrics
    }

    /// Changes the operator of a task.
    pub(crate) fn operator(&mut self, at: usize, change: impl Fn(&mut OperatorMetrics)) {
        let mut operators = self.task(at).operators.to_vec();
        operators.iter_mut().for_each(change);
        self.task(at).operators = operators.into();
    }

    pub(crate) fn own(&mut self, at: usize, name: &str, value: f64) {
        let (name, kind, bits) = (name.to_owned(), MetricKind::Gauge, value.to_bits());
        self.operator(at, |operator| operator.own = vec![UserMetric { name: name.clone(), kind, bits }]);
    }

    /// Adds gauges to both subtasks of the window.
    pub(crate) fn gauges(&mut self, gauges: &[(&str, f64)]) {
        for (at, (name, value)) in gauges.iter().flat_map(|gauge| [(2, gauge), (3, gauge)]) {
            let gauge = UserMetric { name: (*name).to_owned(), kind: MetricKind::Gauge, bits: value.to_bits() };
            self.operator(at, |operator| operator.own.push(gauge.clone()));
        }
    }

    /// The source waits for the window, which has these gauges.
    fn is_slow(&mut self, gauges: &[(&str, f64)]) {
        [0, 1].into_iter().for_each(|at| self.task(at).recent.back_pressured_ms = 3_000);
        [2, 3].into_iter().for_each(|at| self.task(at).recent.busy_ms = 4_900);
        self.gauges(gauges);
    }

    /// The window has emitted nothing for 30 s, and has these gauges.
    fn emits_nothing(&mut self, gauges: &[(&str, f64)]) {
        for at in [2, 3] {
            self.task(at).total.idle_ms = 30_000;
            self.operator(at, |operator| (operator.records_out, operator.own) = (0, Vec::new()));
        }
        self.gauges(gauges);
    }

    fn windows_wait_until(&mut self, time: i64) {
        [2, 3].into_iter().for_each(|at| self.own(at, NEXT_EVENT_TIMER, time as f64));
    }

    /// Event time of the output of a task.
    fn watermark(&mut self, at: usize, time: i64) {
        self.task(at).output_watermark = time;
        self.operator(at, |operator| operator.output_watermark = time);
    }

    /// Event time that has reached the windows.
    fn windows_are_at(&mut self, time: i64) {
        for at in [2, 3] {
            self.task(at).input_watermark = time;
            self.operator(at, |operator| operator.input_watermark = time);
            self.watermark(at, time);
        }
    }

    /// A task that has nothing to do.
    fn rests(&mut self, at: usize) {
        self.task(at).recent = TaskCounts { idle_ms: 5_000, ..TaskCounts::default() };
        self.operator(at, |operator| operator.recent_in = 0);
    }

    fn fails(&mut self, text: &str) {
        let attempt = ExecutionAttemptId { vertex: OperatorId::of_uid(SOURCE).into(), subtask: 0, attempt: 1 };
        let name = "Source: orders (1/2) - execution #1".to_owned();
        let task = Some(FailedTask { attempt, name, taskmanager: None, endpoint: None });
        let at_ms = NOW_MS - 1_000;
        let root = JobException { at_ms, kind: ExceptionKind::TaskFailed, text: text.to_owned(), task };
        self.exceptions.push(ExceptionEntry::new(3, root));
    }

    fn checkpoint(&mut self, progress: CheckpointProgress, age_ms: u64, failure: Option<&str>) {
        let said =
            SubtaskCheckpoint { ack_ms: 1, state_bytes: 1, written_bytes: 1, sync_ms: 0, async_ms: 0, align_ms: 0 };
        let vertex = self.graph.vertices[1].id;
        self.checkpoints.history.push(CheckpointStats {
            checkpoint: CheckpointId(8),
            savepoint: false,
            progress,
            trigger_ms: NOW_MS - age_ms,
            end_ms: None,
            location: None,
            discarded: false,
            failure: failure.map(str::to_owned),
            failure_cause: None,
            vertices: vec![VertexCheckpoint { vertex, subtasks: vec![(0, Some(said)), (1, None)] }],
        });
    }

    fn explain(&self) -> Explanation {
        self.symptoms().explain()
    }
}

/// What is odd, the change that makes it so, the kind of the first cause, and its sentence.
type Case = (&'static str, fn(&mut Job), &'static str, &'static str);

const CASES: [Case; 42] = [
    (
        "no record can be read",
        |job| {
            (0..4).for_each(|at| job.rests(at));
            job.operator(0, |operator| (operator.records_in, operator.records_in_errors) = (0, 700));
        },
        "unreadable-records",
        "`Source: orders` could not read 700 records.",
    ),
    (
        "a row is rejected",
        |job| job.own(2, REJECTED_ROWS, 1.0),
        "rejected-records",
        "The job has written 1 record to its rejects table.",
    ),
    (
        "a sink skips records",
        |job| job.gauges(&[(SEND_ERRORS, 2.0)]),
        "unwritable-records",
        "`Count` has skipped 4 records that its server refused.",
    ),
    (
        "timestamps are beyond the limit",
        |job| job.own(1, FUTURE_TIMESTAMPS, 3.0),
        "future-timestamps",
        "`Source: orders` has seen 3 records too far in the future to advance the watermark.",
    ),
    (
        "fields are read as null",
        |job| job.own(1, INVALID_FIELDS, 3.0),
        "invalid-fields",
        "`ignore-parse-errors` has read invalid fields as null: 3 so far.",
    ),
    (
        "a sink is slow",
        |job| job.is_slow(&[(SINK_WAIT_TIME, 970.0)]),
        "slow-sink",
        "`Count` is the bottleneck: its task waits 97 % of the time for the sink to write.",
    ),
    (
        "a lookup is slow",
        |job| job.is_slow(&[(SINK_WAIT_TIME, 0.0), (LOOKUP_WAIT_TIME, 960.0)]),
        "slow-lookup",
        "`Count` is the bottleneck: its task waits 96 % of the time for async lookups.",
    ),
    (
        "several tasks saturate a slot",
        |job| job.is_slow(&[(WORK_TIME, 330.0), (SLOT_BUSY_TIME, 980.0)]),
        "bottleneck",
        "the other tasks of its slot are the bottleneck: their thread is busy 98 % of the time, and this task alone accounts for 33 %.",
    ),
    (
        "half of the records have one key",
        |job| {
            job.task(2).recent = TaskCounts { records_in: 740, busy_ms: 5_000, ..TaskCounts::default() };
            job.task(3).recent = TaskCounts { records_in: 260, busy_ms: 1_800, ..TaskCounts::default() };
        },
        "skewed-key",
        "Subtask 0 of `Count` is the bottleneck: it gets 74 % of the records, because many have the same key.",
    ),
    (
        "a function hangs, and a checkpoint waits for it",
        |job| {
            job.own(3, CURRENT_CALL_TIME, 45_000.0);
            job.checkpoint(CheckpointProgress::InProgress, 45_000, None);
        },
        "hung-function",
        "Subtask 1 of `Count` has not returned from the job's code for 45 s: a function hangs.",
    ),
    (
        "a filter drops everything, in a chain with a timer",
        |job| job.emits_nothing(&[(NEXT_PROCESSING_TIMER, NOW as f64)]),
        "no-output",
        "The operator `Count` has received 10000 records in 30 s and emitted none.",
    ),
    (
        "a window has no trigger",
        |job| {
            job.graph.vertices[1].operators[0].states = vec![StateLayout::opaque("windows")];
            job.emits_nothing(&[(NEXT_PROCESSING_TIMER, 0.0)]);
        },
        "no-output",
        "The operator `Count` has received 10000 records in 30 s and emitted none.",
    ),
    (
        "a job has finished, and dropped records",
        |job| {
            job.summary.status = JobStatus::Finished;
            job.executions.iter_mut().for_each(|execution| execution.state = ExecutionState::Finished);
            job.operator(2, |operator| operator.late_records_dropped = 7);
        },
        "late-records",
        "`Count` has dropped 7 of 10000 records: they arrived after the watermark had passed their window.",
    ),
    (
        "a function fails, and the job is over",
        |job| {
            job.fails("\nMap: record 100 is not welcome\nat map.rs");
            job.summary.status = JobStatus::Failed;
        },
        "failure",
        "The job has failed: `Source: orders (1/2)`: Map: record 100 is not welcome",
    ),
    (
        "a failure names its task",
        |job| {
            job.fails("`Source: orders` (1/2) attempt 0 on tm-1 failed: oops");
            job.summary.status = JobStatus::Failed;
        },
        "failure",
        "The job has failed: `Source: orders` (1/2) attempt 0 on tm-1 failed: oops",
    ),
    (
        "a function fails again and again",
        |job| {
            job.fails("oops");
            job.summary.restarts = 4;
        },
        "failure",
        "The job was restarted 4 times: `Source: orders (1/2)`: oops",
    ),
    (
        "there are too few slots",
        |job| {
            job.summary.status = JobStatus::Created;
            job.summary.waiting_for = "needs 8 slots, 4 are free: tm-1 4 of 4".to_owned();
            job.summary.wait_cause = Some(WaitCause::Slots);
        },
        "slots",
        "The job needs 8 slots, 4 are free: tm-1 4 of 4.",
    ),
    (
        "there are too few slots for a rescale",
        |job| {
            job.summary.waiting_for = "the new parallelism needs 7 slots, 3 are free".to_owned();
            job.summary.wait_cause = Some(WaitCause::RescaleSlots);
        },
        "slots",
        "The job waits for additional slots: the new parallelism needs 7 slots, 3 are free.",
    ),
    (
        "it waits for something else",
        |job| {
            job.summary.waiting_for = "a check of its checkpoint directory".to_owned();
            job.summary.wait_cause = Some(WaitCause::CheckpointDirectory);
        },
        "wait",
        "The job waits for a check of its checkpoint directory.",
    ),
    (
        "its artifact is too old",
        |job| {
            job.summary.waiting_for = "a new artifact: run `perennial deploy`".to_owned();
            job.summary.wait_cause = Some(WaitCause::ArtifactTooOld);
        },
        "artifact-too-old",
        "The job waits for a new artifact: run `perennial deploy`.",
    ),
    (
        "checkpoints fail",
        |job| {
            job.checkpoint(CheckpointProgress::Failed, 3_000, Some("the disk is full\nreally"));
            job.checkpoint(CheckpointProgress::Failed, 5_000, Some("the disk is slow"));
        },
        "checkpoint",
        "The last 2 checkpoints have failed: the disk is full",
    ),
    (
        "a checkpoint takes long",
        |job| job.checkpoint(CheckpointProgress::InProgress, 45_000, None),
        "checkpoint",
        "Checkpoint 8 has been in progress for 45 s: subtask 1 of `Count` has not acknowledged it.",
    ),
    (
        "a sink shows nothing without checkpoints",
        |job| job.graph.vertices[1].operators[0].states = vec![StateLayout::opaque(TRANSACTIONS)],
        "no-checkpoint",
        "`Count` commits its output with the next checkpoint, and none has completed yet.",
    ),
    (
        "a sink shows nothing, and no checkpoint is taken",
        |job| {
            job.graph.vertices[1].operators[0].states = vec![StateLayout::opaque(TRANSACTIONS)];
            job.takes_checkpoints = false;
        },
        "no-checkpoint",
        "`Count` commits its output only at the end, unless `write_as_text` or `write_as_csv` writes it.",
    ),
    (
        "a server refuses",
        |job| {
            job.own(3, "retries", 12.0);
            job.rests(3);
            job.task(3).recent.busy_ms = 5_000;
        },
        "server",
        "The external system that `Count` connects to rejects requests or does not respond (retries: 12).",
    ),
    (
        "a source has read nothing",
        |job| {
            (0..4).for_each(|at| job.rests(at));
            (0..4).for_each(|at| job.task(at).total = TaskCounts { idle_ms: 61_000, ..TaskCounts::default() });
        },
        "no-input",
        "`Source: orders` has read no record since it started 61 s ago: there is nothing for it to read.",
    ),
    (
        "a source has nothing more to read",
        |job| (0..4).for_each(|at| job.rests(at)),
        "no-input",
        "`Source: orders` has read no record in the last 5 s: there is nothing new for it to read.",
    ),
    (
        "timestamps are seconds",
        |job| (0..4).for_each(|at| job.watermark(at, NOW / 1000)),
        "time-unit",
        "Event time is at 1970-01-21 19:27:00: the timestamps are seconds, not milliseconds.",
    ),
    (
        "timestamps are microseconds",
        |job| (0..4).for_each(|at| job.watermark(at, NOW * 1000)),
        "time-unit",
        "the timestamps are microseconds, not milliseconds.",
    ),
    (
        "timestamps are nanoseconds",
        |job| (0..4).for_each(|at| job.watermark(at, NOW * 1_000_000)),
        "time-unit",
        "the timestamps are nanoseconds, not milliseconds.",
    ),
    (
        "a record is from the future",
        |job| job.watermark(0, NOW + 8 * 3_600_000),
        "future",
        "Event time is 8 h ahead of the clock, at 2026-12-23 18:00:00: records have times in the future.",
    ),
    (
        "records are late",
        |job| [2, 3].into_iter().for_each(|at| job.operator(at, |operator| operator.late_records_dropped = 4_999)),
        "late-records",
        "`Count` has dropped 9998 of 10000 records: they arrived after the watermark had passed their window.",
    ),
    (
        "a subtask of the source has had no record",
        |job| {
            job.rests(1);
            job.watermark(1, NO_WATERMARK);
            job.windows_are_at(NO_WATERMARK);
        },
        "idle-input",
        "Subtask 1 of `Source: orders` holds back the watermark without emitting records, \
         so the operator `Count` waits.",
    ),
    (
        "a subtask of the source gets no more records",
        |job| {
            job.rests(0);
            job.watermark(0, NOW - 90_000);
            job.windows_are_at(NOW - 90_000);
        },
        "idle-input",
        "Subtask 0 of `Source: orders` holds back the watermark without emitting records, \
         so the operator `Count` waits.",
    ),
    (
        "a subtask reads older records",
        |job| {
            job.watermark(0, NOW - 90_000);
            job.windows_are_at(NOW - 90_000);
        },
        "old-input",
        "Subtask 0 of `Source: orders` holds back the watermark with older records than the other subtasks, \
         so the operator `Count` waits.",
    ),
    (
        "partitions are silent in each subtask",
        |job| {
            [0, 1].into_iter().for_each(|at| job.own(at, SILENT_SPLITS, 2.0));
            [0, 1].into_iter().for_each(|at| job.watermark(at, NO_WATERMARK));
            job.windows_are_at(NO_WATERMARK);
        },
        "idle-input",
        "4 of the partitions or splits of `Source: orders` are idle and hold back the watermark, \
         so the operator `Count` waits.",
    ),
    (
        "nobody makes watermarks",
        |job| {
            [0, 1].into_iter().for_each(|at| job.watermark(at, NO_WATERMARK));
            job.windows_are_at(NO_WATERMARK);
        },
        "no-watermarks",
        "The operator `Count` has records and gets no watermarks, so its windows and timers never fire.",
    ),
    (
        "the window is long",
        |job| {
            job.windows_wait_until(NOW + 50_400_000 - 1);
            [2, 3].into_iter().for_each(|at| job.operator(at, |operator| operator.records_out = 0));
        },
        "open-window",
        "`Count` has emitted nothing yet: its first window ends at 2026-12-23 23:59:59, and event time is at 2026-12-23 09:59:59.",
    ),
    (
        "one key has most records",
        |job| {
            [0, 1].into_iter().for_each(|at| job.task(at).recent.back_pressured_ms = 3_000);
            job.task(2).recent = TaskCounts { records_in: 970, busy_ms: 4_900, ..TaskCounts::default() };
            job.task(3).recent = TaskCounts { records_in: 30, busy_ms: 150, ..TaskCounts::default() };
        },
        "skewed-key",
        "Subtask 0 of `Count` is the bottleneck: it gets 97 % of the records, because many have the same key.",
    ),
    (
        "the last vertex is slow",
        |job| {
            [0, 1].into_iter().for_each(|at| job.task(at).recent.back_pressured_ms = 3_000);
            [2, 3].into_iter().for_each(|at| job.task(at).recent.busy_ms = 4_900);
        },
        "bottleneck",
        "`Count` is the bottleneck: it is busy 98 % of the time, and backpressures its inputs.",
    ),
    (
        "it reads its state from the disk",
        |job| {
            [0, 1].into_iter().for_each(|at| job.task(at).recent.back_pressured_ms = 3_000);
            [2, 3].into_iter().for_each(|at| job.task(at).recent.busy_ms = 4_900);
            job.operator(3, |operator| {
                let gauge = |(name, value): (&str, f64)| UserMetric {
                    name: name.to_owned(),
                    kind: MetricKind::Gauge,
                    bits: value.to_bits(),
                };
                let state = [("stateDiskReadsPerRecord", 0.4), ("stateMemoryBytes", 6e7), ("stateDiskBytes", 9e8)];
                operator.own = state.map(gauge).into();
            });
        },
        "state-on-disk",
        "`Count` waits for the disk: it reads state from disk 40 times per 100 records. Its state has 60 MB in memory and 900 MB on disk.",
    ),
    (
        "it does nothing but work",
        |job| job.task(0).recent.busy_ms = 5_000,
        "busy",
        "`Source: orders` is busy 100 % of the time, which limits the job's throughput.",
    ),
];

#[test]
fn each_odd_job_gets_its_sentence() {
    assert_eq!(Job::new().explain().causes, [], "a job that is well");
    for (name, make_odd, kind, sentence) in CASES {
        let mut job = Job::new();
        make_odd(&mut job);
        let causes = job.explain().causes;
        let first = causes.first().unwrap_or_else(|| panic!("{name}: no cause"));
        assert!(first.kind == kind && first.cause.ends_with(sentence), "{name}: {causes:#?}");
        assert!(first.next_step.ends_with('.'), "{name}: {causes:#?}");
    }
}

#[test]
fn the_advice_for_failed_checkpoints_follows_their_code() {
    use perennial_types::CheckpointCause::{Storage, Timeout};
    for (cause, advice) in [(Timeout, "which subtask was slow"), (Storage, "Fix this error")] {
        let mut job = Job::new();
        for age_ms in [3_000, 5_000] {
            job.checkpoint(CheckpointProgress::Failed, age_ms, Some("execution.checkpointing.timeout"));
        }
        job.checkpoints.history[0].failure_cause = Some(cause);
        assert!(job.explain().causes[0].next_step.contains(advice), "{cause:?}");
    }
}

#[test]
fn waiting_is_no_fault() {
    let cases: [(&str, &[(&str, f64)]); 3] = [
        ("an event-time window", &[(NEXT_EVENT_TIMER, NOW as f64), (NEXT_PROCESSING_TIMER, 0.0)]),
        ("a processing-time window", &[(NEXT_PROCESSING_TIMER, NOW as f64)]),
        ("a job of an older release", &[]),
    ];
    for (name, gauges) in cases {
        let mut job = Job::new();
        job.graph.vertices[1].operators[0].states = vec![StateLayout::opaque("windows")];
        job.emits_nothing(gauges);
        assert_eq!(job.explain().causes, [], "{name}");
    }
    let mut job = Job::new();
    job.gauges(&[(CURRENT_CALL_TIME, 9_000.0)]);
    assert_eq!(job.explain().causes, [], "a long call");
}

#[test]
fn only_a_function_that_sleeps_is_advised_to_be_async() {
    for (blocked, is_advised) in [(950.0, true), (20.0, false)] {
        let mut job = Job::new();
        job.is_slow(&[(WORK_TIME, 970.0), (SLOT_BUSY_TIME, 980.0), (SLOT_BLOCKED_TIME, blocked)]);
        let next = job.explain().causes.remove(0).next_step;
        assert_eq!(["unordered_wait", "slot_sharing_group"].map(|call| next.contains(call)), [is_advised; 2], "{next}");
    }
}

#[test]
fn a_split_that_is_marked_as_idle_holds_nothing_back() {
    let mut job = Job::new();
    job.rests(1);
    job.watermark(1, NO_WATERMARK);
    assert_eq!(job.explain().causes, []);
}

/// A silent stream goes through a vertex of its own before it meets the other.
#[test]
fn the_cause_is_looked_for_up_to_the_source() {
    let mut job = Job::new();
    let (silent, map) = ("Source: refunds", "Map");
    for (name, subtask) in [(silent, 0), (map, 0)] {
        let mut vertex = job.graph.vertices[0].clone();
        (vertex.id, vertex.name) = (OperatorId::of_uid(name).into(), name.to_owned());
        let mut execution = job.executions[0].clone();
        (execution.vertex, execution.subtask) = (vertex.id, subtask);
        job.graph.vertices.push(vertex);
        job.executions.push(execution);
        let at = job.executions.len() - 1;
        job.rests(at);
        job.watermark(at, NO_WATERMARK);
    }
    let edge = |source, target| JobEdge { source, target, ship: ShipStrategy::Hash };
    job.graph.edges.extend([edge(2, 3), edge(3, 1)]);
    job.windows_are_at(NO_WATERMARK);
    let causes = job.explain().causes;
    let sentence = "Subtask 0 of `Source: refunds` holds back the watermark without emitting records, \
         so the operator `Count` waits.";
    assert_eq!(causes.first().map(|cause| cause.cause.as_str()), Some(sentence), "{causes:#?}");
}

#[test]
fn tasks_are_judged_after_some_seconds() {
    let mut job = Job::new();
    job.task(0).recent.busy_ms = 5_000;
    job.task(3).recent_ms = 1_000;
    let explained = job.explain();
    assert!(!explained.is_measured && explained.causes.is_empty(), "{explained:?}");
}

#[test]
fn advice_for_a_sql_job_does_not_name_the_rust_api() {
    let rust = [
        "for_bounded",
        "assign_timestamps",
        "assigner",
        "with_",
        "emit_at_end",
        "write_as",
        "slot_sharing",
        "trigger",
        "function",
    ];
    for (name, make_odd, kind, _) in CASES {
        let mut job = Job::new();
        make_odd(&mut job);
        job.graph.config.insert("pipeline.sql.script".to_owned(), "INSERT …".to_owned());
        for Cause { cause, next_step, .. } in job.explain().causes {
            assert!(
                !rust.iter().any(|word| next_step.contains(word)) && !cause.contains("write_as"),
                "{name}: {cause} {next_step}"
            );
        }
        assert!(kind != "late-records" || job.explain().causes[0].next_step.contains("WATERMARK"), "{name}");
    }
}

#[test]
fn a_source_that_skips_all_its_records_does_not_lack_input() {
    let mut job = Job::new();
    (0..4).for_each(|at| job.rests(at));
    let lacks_input = |job: &Job| job.explain().causes.iter().any(|cause| cause.kind == "no-input");
    assert!(lacks_input(&job));
    job.operator(0, |operator| operator.records_in_errors = 700);
    assert!(!lacks_input(&job));
}

#[test]
fn a_longer_delay_is_advised_only_where_it_can_help() {
    let hours = |hours: i64| NOW + hours * 3_600_000;
    for (late, updates, watermark, advice) in [
        (50, 0.0, NOW, "increase the delay"),
        // All timestamps have the wrong time zone.
        (50, 0.0, hours(8), "increase the delay"),
        (4_999, 0.0, hours(8), "A timestamp in the future has moved the watermark to 2026-12-23 18:00:00"),
        (50, 40.0, NOW, "updates or deletions"),
    ] {
        let mut job = Job::new();
        job.graph.config.insert("pipeline.sql.script".to_owned(), "INSERT …".to_owned());
        job.windows_are_at(watermark);
        job.gauges(&[(LATE_UPDATES, updates)]);
        [2, 3].into_iter().for_each(|at| job.operator(at, |operator| operator.late_records_dropped = late));
        let causes = job.explain().causes;
        let Cause { next_step, .. } = causes.iter().find(|cause| cause.kind == "late-records").unwrap();
        assert!(next_step.contains(advice) && next_step.contains("delay") == advice.contains("delay"), "{next_step}");
    }
}
