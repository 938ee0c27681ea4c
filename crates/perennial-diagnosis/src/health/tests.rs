//! Clusters that differ from a healthy one in one respect, each with its verdict and reasons.

use perennial_rpc::dispatcher::MemberSummary;
use perennial_rpc::dispatcher::query::{StoredAt, Verdict};
use perennial_types::layout::{StateLayout, kept};
use perennial_types::metrics::{
    CURRENT_CALL_TIME, FUTURE_TIMESTAMPS, RECENT_RECORDS_DROPPED, RECENT_RECORDS_IN, REJECTED_ROWS,
};
use perennial_types::{
    CertificateEnd, CheckpointId, CheckpointProgress, CheckpointStats, ExceptionEntry, ExceptionKind, ExecutionState,
    JobException, JobStatus, LeaderEpoch, SubtaskCheckpoint, TaskManagerId, VertexCheckpoint, WaitCause,
};

use super::*;
use crate::tests::{Job, NOW_MS};

/// Three JobManagers whose names are not their numbers, a TaskManager, and a job that runs.
struct Cluster {
    view: ClusterStatus,
    replies: BTreeMap<JobManagerId, Reply>,
    leader_answers: bool,
    round_trip_ms: u64,
    stall_s: u64,
    commit_stall_s: u64,
    delay_s: u64,
    taskmanagers: Vec<TaskManagerSummary>,
    job: Job,
    stored: Option<StoredFiles>,
}

impl Cluster {
    fn new() -> Self {
        let ids = [1, 2, 3].map(JobManagerId);
        let member = |id: JobManagerId| MemberSummary {
            id,
            name: format!("jm-{}", id.0 - 1),
            address: String::new(),
            voter: true,
            lag: Some(0),
        };
        let status = |from| ClusterStatus {
            cluster: None,
            from,
            epoch: LeaderEpoch(7),
            leader: Some(JobManagerId(1)),
            applied: 33,
            members: ids.map(member).into(),
            own: Default::default(),
            age_ms: Some(20),
        };
        let taskmanager = TaskManagerSummary {
            id: TaskManagerId("tm-1".to_owned()),
            host: String::new(),
            pid: 1,
            slots: 2,
            free_slots: 0,
            heartbeat_age_ms: 900,
            stale_commands: 0,
            allocated: Vec::new(),
            hardware: Default::default(),
            process: Default::default(),
            unfit: None,
        };
        let members = ids.map(|id| StoredAt { id, files: 3, bytes: 9 }).into();
        Self {
            view: status(JobManagerId(1)),
            replies: ids.map(|id| (id, Ok(status(id)))).into(),
            leader_answers: true,
            round_trip_ms: 150,
            stall_s: 0,
            commit_stall_s: 0,
            delay_s: 0,
            taskmanagers: vec![taskmanager],
            job: Job::new(),
            stored: Some(StoredFiles { needed: 4, short: BTreeMap::new(), members }),
        }
    }

    fn health(&self) -> ClusterHealth {
        let leader = LeaderFacts {
            round_trips: &[(JobManagerId(3), Duration::from_millis(self.round_trip_ms))].into(),
            round_trip_warning: Duration::from_millis(200),
            stalls: &[(1, self.commit_stall_s), (3, self.stall_s)]
                .map(|(id, s)| (JobManagerId(id), Duration::from_secs(s)))
                .into(),
            delays: &[(JobManagerId(3), Duration::from_secs(self.delay_s))].into(),
            taskmanagers: &self.taskmanagers,
            heartbeat_timeout: Duration::from_secs(5),
            jobs: std::slice::from_ref(&self.job.summary),
            running: &[self.job.symptoms()],
            stored: self.stored.as_ref(),
        };
        let leader = self.leader_answers.then_some(leader);
        health(&Facts { cluster: &self.view, replies: &self.replies, leader, now_ms: NOW_MS })
    }

    fn kill(&mut self, id: u64) {
        self.replies.insert(JobManagerId(id), Err("connection refused".to_owned()));
    }

    fn member(&mut self, id: u64) -> &mut ClusterStatus {
        let Some(Ok(status)) = self.replies.get_mut(&JobManagerId(id)) else { panic!("{id} is down") };
        status
    }

    fn stored(&mut self) -> &mut StoredFiles {
        self.stored.as_mut().unwrap()
    }

    /// One task entered this state so many seconds ago.
    fn task(&mut self, state: ExecutionState, seconds: u64, cause: Option<WaitCause>) {
        self.job.executions[0].state = state;
        self.job.executions[0].times.enter(state, NOW_MS - seconds * 1000);
        self.job.summary.wait_cause = cause;
    }

    /// The job failed so many seconds ago, each time.
    fn failures(&mut self, kind: ExceptionKind, seconds: &[u64]) {
        let failure =
            |ago: &u64| JobException { at_ms: NOW_MS - ago * 1000, kind, text: "boom".to_owned(), task: None };
        self.job.exceptions =
            (0..).zip(seconds).map(|(number, ago)| ExceptionEntry::new(number, failure(ago))).collect();
    }

    /// Adds the newest checkpoint, which started so many seconds ago and took so many.
    fn checkpoint(&mut self, progress: CheckpointProgress, ago: u64, took: u64) -> &mut CheckpointStats {
        let trigger_ms = NOW_MS - ago * 1000;
        let checkpoint = CheckpointStats {
            checkpoint: CheckpointId(1),
            savepoint: false,
            progress,
            trigger_ms,
            end_ms: (progress != CheckpointProgress::InProgress).then_some(trigger_ms + took * 1000),
            location: None,
            discarded: false,
            failure: None,
            failure_cause: None,
            vertices: Vec::new(),
        };
        if progress == CheckpointProgress::Completed {
            self.job.checkpoints.latest_completed = Some(checkpoint.clone());
        }
        self.job.checkpoints.history.insert(0, checkpoint);
        &mut self.job.checkpoints.history[0]
    }

    /// The history of checkpoints, oldest first.
    fn checkpoints(&mut self, all: &[(CheckpointProgress, u64, u64)]) {
        all.iter().for_each(|(progress, ago, took)| _ = self.checkpoint(*progress, *ago, *took));
    }

    /// Adds a checkpoint that started so many seconds ago. `missing` has the indexes of the executions that have not acknowledged it.
    fn pending(&mut self, ago: u64, missing: &[usize]) -> &mut CheckpointStats {
        let ack = SubtaskCheckpoint {
            ack_ms: NOW_MS,
            state_bytes: 1,
            written_bytes: 1,
            sync_ms: 0,
            async_ms: 0,
            align_ms: 0,
        };
        let ack_of = |index: usize| (!missing.contains(&index)).then_some(ack);
        let vertices = self.job.graph.vertices.iter().enumerate().map(|(index, vertex)| VertexCheckpoint {
            vertex: vertex.id,
            subtasks: vec![(0, ack_of(2 * index)), (1, ack_of(2 * index + 1))],
        });
        let vertices: Vec<VertexCheckpoint> = vertices.collect();
        let checkpoint = self.checkpoint(CheckpointProgress::InProgress, ago, 0);
        checkpoint.vertices = vertices;
        checkpoint
    }

    /// Each subtask of the window has dropped 4,000 of its 5,000 records, and these of its recent input.
    fn late(&mut self, dropped: f64, input: f64) {
        [2, 3].into_iter().for_each(|at| self.job.operator(at, |operator| operator.late_records_dropped = 4_000));
        self.job.gauges(&[(RECENT_RECORDS_DROPPED, dropped), (RECENT_RECORDS_IN, input)]);
    }

    /// The execution with this index works 98 % of the time.
    fn busy(&mut self, index: usize) {
        self.job.executions[index].metrics.recent.busy_ms = 4_900;
    }
}

type Row = (fn(&mut Cluster), &'static str);

/// Each row changes a healthy cluster, and has the verdict with its reasons.
fn check(rows: &[Row]) {
    for (row, (change, expected)) in rows.iter().enumerate() {
        let mut cluster = Cluster::new();
        change(&mut cluster);
        let health = cluster.health();
        let reasons = health.reasons.iter().map(|reason| format!("; {reason}"));
        assert_eq!(format!("{}{}", health.verdict().as_str(), reasons.collect::<String>()), *expected, "row {row}");
        assert!(health.reasons.iter().all(|reason| !reason.next_step.is_empty()), "row {row}");
    }
}

#[test]
fn a_process_of_another_cluster_is_named_and_completes_no_quorum() {
    let [ours, theirs] = [1, 2].map(|byte| perennial_types::ClusterId::from_bytes([byte; 16]));
    let mut cluster = Cluster::new();
    (cluster.view.cluster, cluster.view.members[2].address) = (Some(ours), "host:6123".to_owned());
    cluster.member(3).cluster = Some(ours);
    assert_eq!(cluster.health().verdict(), Verdict::Healthy);
    cluster.member(3).cluster = Some(theirs);
    let health = cluster.health();
    let reasons: Vec<_> = health.reasons.iter().map(|reason| format!("{reason}: {}", reason.detail)).collect();
    assert_eq!(
        reasons,
        [format!("jm-2 is unreachable: the JobManager at host:6123 belongs to another cluster, {theirs}")]
    );
    cluster.kill(2);
    assert_eq!(cluster.health().verdict(), Verdict::Unavailable);
}

#[test]
fn members_that_are_dead_or_behind_degrade_the_cluster() {
    check(&[
        (|_| {}, "healthy"),
        (|it| it.kill(3), "degraded; jm-2 is unreachable"),
        (|it| _ = it.replies.remove(&JobManagerId(2)), "degraded; jm-1 is unreachable"),
        (|it| it.member(3).from = JobManagerId(9), "degraded; jm-2 is unreachable"),
        (|it| it.view.members[2].lag = Some(1000), "healthy"),
        (|it| it.view.members[2].lag = Some(1001), "degraded; jm-2 is behind"),
        (|it| (it.view.members[2].lag, it.stall_s) = (Some(1), 4), "healthy"),
        (|it| (it.view.members[2].lag, it.stall_s) = (Some(1), 5), "degraded; jm-2 is behind"),
        (|it| it.stall_s = 5, "healthy"),
        (|it| (it.view.members[2].lag, it.delay_s) = (Some(1), 9), "healthy"),
        (|it| (it.view.members[2].lag, it.delay_s) = (Some(1), 10), "degraded; jm-2 is behind"),
        (|it| it.view.members[2].lag = None, "degraded; jm-2 is behind"),
        (|it| (it.view.from, it.view.members[2].lag) = (JobManagerId(2), None), "healthy"),
        (|it| it.member(2).epoch = LeaderEpoch(6), "degraded; jm-1 is behind"),
        (|it| it.member(2).age_ms = Some(2001), "degraded; jm-1 is behind"),
        (|it| it.member(2).age_ms = None, "degraded; jm-1 is behind"),
    ]);
}

#[test]
fn a_cluster_that_cannot_start_a_job_is_unavailable() {
    check(&[
        (|it| (it.view.leader, it.member(2).age_ms) = (None, Some(9000)), "unavailable; no leader"),
        (|it| it.leader_answers = false, "unavailable; no leader"),
        (
            |it| [2, 3].into_iter().for_each(|id| it.kill(id)),
            "unavailable; no leader; jm-1 is unreachable; jm-2 is unreachable",
        ),
        (|it| it.taskmanagers.clear(), "unavailable; no TaskManager is registered"),
        (
            |it| it.taskmanagers[0].unfit = Some("disk full".to_owned()),
            "degraded; tm-1 cannot start executors (job processes)",
        ),
    ]);
}

#[test]
fn a_cluster_needs_no_taskmanager_while_provisioning_works() {
    let mut cluster = Cluster::new();
    let verdict = |cluster: &Cluster, failure| with_provisioning(cluster.health(), failure).verdict().as_str();
    assert_eq!(verdict(&cluster, Some("quota")), "degraded");
    cluster.taskmanagers.clear();
    assert_eq!(verdict(&cluster, None), "healthy");
    assert_eq!(verdict(&cluster, Some("quota")), "unavailable");
}

#[test]
fn warnings_leave_the_cluster_healthy() {
    fn expires(cluster: &mut Cluster, days: u64) {
        let end = CertificateEnd { file: "/tls.crt".to_owned(), at_ms: NOW_MS + days * 86_400_000 };
        cluster.member(1).own.certificate = Some(end);
    }
    fn failed(cluster: &mut Cluster, minutes: u64) {
        (cluster.job.summary.status, cluster.job.summary.end_ms) = (JobStatus::Failed, Some(NOW_MS - minutes * 60_000));
    }
    fn select(cluster: &mut Cluster) {
        with_keyed_state(cluster, false);
        cluster.job.graph.vertices[0].operators[0].uid = perennial_types::sql_result::SINK_UID.to_owned();
    }
    fn with_keyed_state(cluster: &mut Cluster, takes_checkpoints: bool) {
        cluster.job.takes_checkpoints = takes_checkpoints;
        cluster.job.graph.vertices[0].operators[0].states.push(StateLayout::keyed::<u64, u64>("sums", kept::<u64>));
    }
    check(&[
        (|it| with_keyed_state(it, true), "healthy"),
        (select, "healthy"),
        (|it| with_keyed_state(it, false), "healthy; job orders takes no checkpoints"),
        (|it| it.job.takes_checkpoints = false, "healthy"),
        (|it| it.member(2).own.maintenance = true, "healthy; jm-1 is in maintenance"),
        (|it| it.round_trip_ms = 200, "healthy; jm-2 has high latency to the leader"),
        (|it| expires(it, 1), "healthy; jm-0 needs a new certificate"),
        (|it| expires(it, 90), "healthy"),
        (|it| it.taskmanagers[0].heartbeat_age_ms = 3000, "healthy; tm-1 has missed heartbeats"),
        (|it| failed(it, 59), "healthy; job orders has failed"),
        (|it| failed(it, 60), "healthy"),
    ]);
}

#[test]
fn files_count_until_all_their_replicas_are_known() {
    check(&[
        (|it| it.stored().short = [(1, 4)].into(), "degraded; checkpoints: 4 files have one copy"),
        (|it| it.stored().short = [(0, 1)].into(), "degraded; checkpoints: 1 file has no copy"),
        (|it| it.stored = None, "degraded; the replicas of the checkpoint files are not counted yet"),
        // The count is from before the member was replaced.
        (
            |it| it.stored().members[2].id = JobManagerId(9),
            "degraded; the replicas of the checkpoint files are not counted yet",
        ),
        (|it| it.stored = Some(StoredFiles::default()), "healthy"),
    ]);
}

#[test]
fn a_leader_that_commits_nothing_is_unavailable() {
    check(&[
        (|it| it.commit_stall_s = 9, "healthy"),
        (|it| it.commit_stall_s = 10, "unavailable; the leader cannot commit"),
    ]);
}

#[test]
fn a_job_degrades_the_cluster_when_it_stays_down() {
    use ExecutionState::{Failed, Finished, Initializing, Reconciling, Scheduled};
    const SLOTS: Option<WaitCause> = Some(WaitCause::Slots);
    check(&[
        (|it| it.task(Scheduled, 9, SLOTS), "healthy"),
        (|it| it.task(Scheduled, 10, SLOTS), "degraded; job orders has been down for 10 s"),
        (|it| it.task(Failed, 30, Some(WaitCause::Restart)), "degraded; job orders has been down for 30 s"),
        (
            |it| {
                it.task(Scheduled, 1, SLOTS);
                it.job.summary.status = JobStatus::Restarting;
            },
            "degraded; job orders has been down for 50 s",
        ),
        (|it| it.task(Initializing, 299, None), "healthy"),
        (|it| it.task(Initializing, 300, None), "degraded; job orders has been down for 5 min"),
        (|it| it.task(Finished, 900, None), "healthy"),
        (|it| it.task(Reconciling, 900, Some(WaitCause::Reconciliation)), "healthy"),
        // It runs on while it waits for the slots of a rescale.
        (|it| it.job.summary.wait_cause = Some(WaitCause::RescaleSlots), "healthy"),
        (|it| it.job.own(0, CURRENT_CALL_TIME, 59_000.0), "healthy"),
        (|it| it.job.own(0, CURRENT_CALL_TIME, 60_000.0), "degraded; job orders hangs"),
    ]);
}

#[test]
fn a_job_whose_artifact_is_too_old_degrades_the_cluster_at_once_with_its_whole_text() {
    let text = format!("a new artifact{}: run `perennial deploy`", ", because its own is too old".repeat(20));
    let mut cluster = Cluster::new();
    (cluster.job.summary.wait_cause, cluster.job.summary.waiting_for) = (Some(WaitCause::ArtifactTooOld), text.clone());
    let health = cluster.health();
    assert_eq!((health.verdict(), health.group_verdict()), (Verdict::Degraded, Verdict::Healthy));
    assert_eq!(health.reasons[0].detail, format!("it waits for {text}"));
    assert_eq!(health.reasons[0].wait_cause, Some(WaitCause::ArtifactTooOld));
}

#[test]
fn a_restart_loop_degrades_the_cluster_and_a_rolling_restart_does_not() {
    use ExceptionKind::{ConnectionLost, TaskFailed, TaskManagerDrained, TaskManagerLost};
    const LOOP: &str = "degraded; job orders keeps restarting";
    fn with_checkpoint(cluster: &mut Cluster, kind: ExceptionKind) {
        cluster.failures(kind, &[30, 20, 1]);
        cluster.checkpoint(CheckpointProgress::Completed, 10, 1);
    }
    fn waiting(cluster: &mut Cluster, cause: Option<WaitCause>) {
        cluster.failures(TaskFailed, &[40, 30, 20]);
        cluster.task(ExecutionState::Failed, 20, cause);
    }
    check(&[
        (|it| it.failures(TaskFailed, &[2, 1]), "healthy"),
        (|it| it.failures(TaskFailed, &[3, 2, 1]), LOOP),
        (|it| it.failures(TaskFailed, &[400, 2, 1]), "healthy"),
        (|it| it.failures(TaskFailed, &[90, 80, 60]), "healthy"),
        (|it| it.failures(ConnectionLost, &[30, 20, 1]), LOOP),
        (|it| it.failures(TaskManagerDrained, &[30, 20, 1]), "healthy"),
        (|it| with_checkpoint(it, TaskManagerLost), "healthy"),
        (|it| with_checkpoint(it, TaskFailed), LOOP),
        (|it| waiting(it, Some(WaitCause::Restart)), LOOP),
        (|it| waiting(it, Some(WaitCause::Takeover)), "degraded; job orders has been down for 20 s"),
    ]);
}

#[test]
fn checkpoints_that_fail_or_are_stuck_degrade_the_cluster() {
    use CheckpointProgress::{Completed, Failed, InProgress};
    const STUCK: &str = "degraded; job orders completes no checkpoints";
    check(&[
        (|it| it.checkpoints(&[(Failed, 600, 1), (InProgress, 2, 0)]), "healthy"),
        (|it| it.checkpoints(&[(Failed, 9, 1), (Failed, 5, 1)]), STUCK),
        (|it| it.checkpoints(&[(Failed, 9, 1), (Failed, 5, 1), (Completed, 2, 1)]), "healthy"),
        (|it| it.checkpoints(&[(InProgress, 59, 0)]), "healthy"),
        (|it| it.checkpoints(&[(InProgress, 60, 0)]), STUCK),
        (|it| it.checkpoints(&[(Completed, 900, 50), (InProgress, 120, 0)]), "healthy"),
        (|it| it.checkpoints(&[(Failed, 601, 600), (InProgress, 1, 0)]), STUCK),
        (|it| (0..2).for_each(|_| it.checkpoint(Failed, 5, 1).savepoint = true), "healthy"),
    ]);
}

#[test]
fn a_checkpoint_that_takes_much_longer_than_usual_degrades_the_cluster() {
    const SLOW: &str = "degraded; job orders has a slow checkpoint";
    /// Earlier checkpoints took so many seconds each, and some are still in progress.
    fn after(cluster: &mut Cluster, durations: &[u64], ages: &[u64]) {
        durations.iter().for_each(|took| _ = cluster.checkpoint(CheckpointProgress::Completed, 900, *took));
        ages.iter().for_each(|ago| _ = cluster.pending(*ago, &[3]));
    }
    check(&[
        (|it| after(it, &[1], &[9]), "healthy"),
        (|it| after(it, &[1], &[10]), SLOW),
        (|it| after(it, &[1], &[60]), "degraded; job orders completes no checkpoints"),
        (|it| after(it, &[15, 15, 15], &[44]), "healthy"),
        (|it| after(it, &[15, 15, 15], &[45]), SLOW),
        (|it| after(it, &[1, 1, 30], &[10]), SLOW),
        (|it| after(it, &[1], &[9, 8, 7]), "healthy"),
        (|it| after(it, &[1], &[10, 1]), SLOW),
        (|it| after(it, &[], &[30]), "healthy"),
        (
            |it| {
                after(it, &[], &[10]);
                it.busy(3);
            },
            SLOW,
        ),
        (
            |it| {
                after(it, &[1], &[]);
                it.pending(30, &[3]).savepoint = true;
            },
            "healthy",
        ),
        (
            |it| {
                after(it, &[1], &[]);
                it.pending(30, &[]);
            },
            "healthy",
        ),
    ]);
}

#[test]
fn each_reason_about_checkpoints_has_its_cause() {
    use perennial_types::CheckpointCause::{self, BusySubtask, Declined, SilentSubtask, Storage, Stuck};
    fn declined(cluster: &mut Cluster) {
        cluster.checkpoint(CheckpointProgress::Failed, 9, 1);
        cluster.checkpoint(CheckpointProgress::Failed, 5, 1).failure_cause = Some(Declined);
    }
    let cause = |change: fn(&mut Cluster)| -> Option<CheckpointCause> {
        let mut cluster = Cluster::new();
        cluster.checkpoint(CheckpointProgress::Completed, 900, 1);
        change(&mut cluster);
        cluster.health().reasons[0].checkpoint_cause
    };
    assert_eq!(cause(declined), Some(Declined));
    assert_eq!(cause(|it| _ = it.pending(12, &[1, 2, 3])), Some(SilentSubtask));
    assert_eq!(cause(|it| _ = it.pending(70, &[1, 2, 3])), Some(Stuck));
    let busy = |it: &mut Cluster| {
        it.pending(12, &[1, 2, 3]);
        it.busy(3);
    };
    assert_eq!(cause(busy), Some(BusySubtask));
    let acknowledged = |it: &mut Cluster| {
        let subtasks = it.pending(30, &[]).vertices.iter_mut().flat_map(|vertex| &mut vertex.subtasks);
        subtasks.filter_map(|(_, ack)| ack.as_mut()).for_each(|ack| ack.ack_ms -= 20_000);
    };
    assert_eq!(cause(acknowledged), Some(Storage));
}

#[test]
fn a_slow_checkpoint_names_the_subtask_that_holds_the_barrier() {
    const BUSY: &str = "subtask 1 of `Count` holds the barrier and is busy 98 % of the time";
    let rows: &[Row] = &[
        (|_| {}, "subtask 1 of `Source: orders` has not acknowledged the checkpoint"),
        // This one has acknowledged.
        (|it| it.busy(0), "subtask 1 of `Source: orders` has not acknowledged the checkpoint"),
        (|it| it.busy(3), BUSY),
        (
            |it| {
                it.job.executions[1].metrics.recent.busy_ms = 3_000;
                it.busy(3);
            },
            BUSY,
        ),
    ];
    for (row, (change, holder)) in rows.iter().enumerate() {
        for (ago, start) in
            [(12, "checkpoint 1 has run for 12 s"), (70, "the job has been trying to complete a checkpoint for 70 s")]
        {
            let mut cluster = Cluster::new();
            cluster.checkpoint(CheckpointProgress::Completed, 900, 1);
            cluster.pending(ago, &[1, 2, 3]);
            change(&mut cluster);
            assert_eq!(cluster.health().reasons[0].detail, format!("{start}; {holder}"), "row {row}");
        }
    }
}

#[test]
fn jobs_and_taskmanagers_do_not_block_a_rolling_restart_of_jobmanagers() {
    let mut cluster = Cluster::new();
    cluster.taskmanagers.clear();
    cluster.task(ExecutionState::Scheduled, 60, Some(WaitCause::Slots));
    let health = cluster.health();
    assert_eq!((health.group_verdict(), health.failure_tolerance()), (Verdict::Healthy, 1));
    cluster.stored().short = [(1, 4)].into();
    assert_eq!(cluster.health().group_verdict(), Verdict::Degraded);
    cluster.kill(2);
    assert_eq!(cluster.health().failure_tolerance(), 0);
}

#[test]
fn a_deployment_that_stays_between_two_jobs_degrades_the_cluster() {
    for (ended_s_ago, verdict) in [(None, "healthy"), (Some(9), "healthy"), (Some(10), "degraded")] {
        let mut cluster = Cluster::new();
        cluster.job.summary.end_ms = ended_s_ago.map(|seconds: u64| NOW_MS - 1000 * seconds);
        let health = with_rollouts(cluster.health(), &[("orders", &cluster.job.summary)], NOW_MS);
        assert_eq!(health.verdict().as_str(), verdict, "{ended_s_ago:?}");
    }
}

#[test]
fn a_change_that_waits_for_the_takeover_degrades_the_cluster() {
    let blocked = [("orders".to_owned(), "`perennial backup take-over`".to_owned())];
    let health = with_blocked_rollouts(Cluster::new().health(), &blocked);
    assert_eq!((health.verdict(), health.group_verdict()), (Verdict::Degraded, Verdict::Healthy));
}

#[test]
fn an_artifact_on_no_majority_blocks_a_rolling_restart_unless_it_is_lost() {
    for (replicas, verdict) in [(&[][..], Verdict::Healthy), (&[0], Verdict::Healthy), (&[0, 1], Verdict::Degraded)] {
        assert_eq!(with_artifacts(Cluster::new().health(), replicas).group_verdict(), verdict, "{replicas:?}");
    }
}

#[test]
fn the_link_is_blamed_for_entries_that_have_not_arrived_and_the_disk_for_those_that_have() {
    for (last_log, cause, other) in [(90, "link", "disk"), (91, "disk", "link")] {
        for (stall_s, delay_s) in [(5, 0), (0, 10)] {
            let mut cluster = Cluster { stall_s, delay_s, commit_stall_s: 10, ..Cluster::new() };
            (cluster.view.own.last_log, cluster.view.members[2].lag) = (100, Some(10));
            cluster.member(3).own.last_log = last_log;
            let texts = Vec::from_iter(cluster.health().reasons.iter().map(|reason| format!("{reason:?}")));
            assert!(texts.len() == 2 && texts.iter().all(|it| it.contains(cause) && !it.contains(other)), "{texts:?}");
        }
    }
}

#[test]
fn a_job_that_drops_much_of_its_recent_input_degrades_the_cluster() {
    const DROPS: &str = "degraded; job orders drops much of its input";
    check(&[
        (|it| it.late(500.0, 500.0), DROPS),
        (|it| it.late(125.0, 500.0), DROPS),
        (|it| it.late(50.0, 5_000.0), "healthy"),
        // The fault is over, or there is too little input to judge.
        (|it| it.late(0.0, 500.0), "healthy"),
        (|it| it.late(9.0, 9.0), "healthy"),
        // The other subtask has dropped nothing, so it reports no recent input.
        (|it| it.job.operator(2, |one| (one.records_in, one.late_records_dropped) = (100, 100)), "healthy"),
        // A job that was built with 0.1.5 reports only totals.
        (|it| it.job.operator(2, |one| one.late_records_dropped = 5_000), DROPS),
        (|it| it.job.operator(0, |one| (one.records_in, one.records_in_errors) = (0, 5_000)), DROPS),
        // Rejected rows are a share of the 10,000 that the sources have read.
        (|it| it.job.own(2, REJECTED_ROWS, 3_000.0), DROPS),
        (|it| it.job.own(2, REJECTED_ROWS, 2_000.0), "healthy"),
        // The first vertex only lists files, and the second reads their rows.
        (
            |it| {
                it.job.graph.vertices[1].name = "Source: files".to_owned();
                [0, 1].into_iter().for_each(|at| it.job.operator(at, |one| one.records_in = 1));
                it.job.own(2, REJECTED_ROWS, 2_000.0);
            },
            "healthy",
        ),
        (|it| it.job.own(0, FUTURE_TIMESTAMPS, 5_000.0), "healthy"),
    ]);
    let mut cluster = Cluster::new();
    cluster.late(499.0, 500.0);
    let health = cluster.health();
    let detail = "at least 99 % in the last 5 min, at `Count`; since its tasks started: 8000 late records dropped";
    assert_eq!((health.reasons[0].detail.as_str(), health.group_verdict()), (detail, Verdict::Healthy));
}
