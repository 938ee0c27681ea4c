//! Any message of the TaskManager and executor conversations, for property tests.

use perennial_types::metrics::{MetricKind, UserMetric};
use perennial_types::{
    AllocationId, ArtifactDigest, CheckpointId, ClusterId, Declined, ExecutionAttemptId, ExecutionState, Fence,
    FileDigest, Incarnation, JobId, JobManagerId, JobOrigin, KeyGroupRange, LeaderEpoch, MaxParallelism, OperatorId,
    OperatorInfo, OperatorMetrics, OperatorRestore, OperatorSnapshot, PlanRequest, PreparedOutput, ProcessMetrics,
    SlotIndex, SnapshotKind, StateFile, TaskCounts, TaskManagerId, TaskMetrics, TaskRestore, TaskSnapshot, VertexId,
};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

use super::*;

/// Lengths of lists: enough to find what mixes up elements.
const FEW: std::ops::Range<usize> = 0..4;

pub(crate) fn job() -> impl Strategy<Value = JobId> {
    any::<[u8; 16]>().prop_map(JobId::from_bytes)
}

fn cluster() -> impl Strategy<Value = ClusterId> {
    any::<[u8; 16]>().prop_map(ClusterId::from_bytes)
}

pub(crate) fn fence() -> impl Strategy<Value = Fence> {
    any::<(u64, u64)>().prop_map(|(epoch, index)| Fence { epoch: LeaderEpoch(epoch), index })
}

pub(crate) fn attempt() -> impl Strategy<Value = ExecutionAttemptId> {
    any::<([u8; 16], u32, u32)>().prop_map(|(vertex, subtask, attempt)| ExecutionAttemptId {
        vertex: VertexId::from_bytes(vertex),
        subtask,
        attempt,
    })
}

fn address() -> impl Strategy<Value = String> {
    "[a-z0-9.:]{1,20}"
}

pub(crate) fn group_watermark() -> impl Strategy<Value = super::GroupWatermark> {
    (job(), any::<String>(), any::<i64>(), any::<u64>()).prop_map(|(job, group, watermark, lifetime_ms)| {
        super::GroupWatermark::new(job, group, watermark, Duration::from_millis(lifetime_ms))
    })
}

pub(crate) fn lease_request() -> impl Strategy<Value = LeaseRequest> {
    (job(), any::<u64>(), vec(attempt(), FEW), vec(attempt(), FEW)).prop_map(|(job, sent, attempts, exclusive)| {
        LeaseRequest { job, sent: Duration::from_nanos(sent), attempts, exclusive }
    })
}

pub(crate) fn lease_grant() -> impl Strategy<Value = LeaseGrant> {
    (lease_request(), any::<u64>()).prop_map(|(LeaseRequest { job, sent, attempts, .. }, delay)| LeaseGrant {
        job,
        sent,
        attempts,
        delay: Duration::from_nanos(delay),
    })
}

pub(crate) fn progress() -> impl Strategy<Value = TaskProgress> {
    let numbers = (any::<[u64; 3]>(), any::<[u32; 4]>(), any::<bool>(), any::<[i64; 2]>(), any::<Option<u64>>());
    (job(), attempt(), counts(), counts(), numbers, vec(operator_metrics(), FEW)).prop_map(
        |(job, attempt, total, recent, (times, queues, is_back_pressured, watermarks, writing), operators)| {
            let [recent_ms, alignment_ns, start_delay_ns] = times;
            let [input_queue, input_capacity, output_queue, output_capacity] = queues;
            let [input_watermark, output_watermark] = watermarks;
            let metrics = TaskMetrics {
                total,
                recent,
                recent_ms,
                is_back_pressured,
                input_watermark,
                output_watermark,
                input_queue,
                input_capacity,
                output_queue,
                output_capacity,
                alignment_ns,
                start_delay_ns,
                writing: writing.map(CheckpointId),
                operators: operators.into(),
            };
            TaskProgress { job, attempt, metrics: Box::new(metrics) }
        },
    )
}

fn counts() -> impl Strategy<Value = TaskCounts> {
    any::<[u64; 9]>().prop_map(|counts| {
        let [records_in, records_out, local_bytes_in, remote_bytes_in, rest @ ..] = counts;
        let [local_bytes_out, remote_bytes_out, busy_ms, back_pressured_ms, idle_ms] = rest;
        TaskCounts {
            records_in,
            records_out,
            local_bytes_in,
            remote_bytes_in,
            local_bytes_out,
            remote_bytes_out,
            busy_ms,
            back_pressured_ms,
            idle_ms,
        }
    })
}

fn operator_metrics() -> impl Strategy<Value = OperatorMetrics> {
    let kind = proptest::sample::select(vec![MetricKind::Counter, MetricKind::Gauge]);
    let metric = (any::<String>(), kind, any::<u64>()).prop_map(|(name, kind, bits)| UserMetric { name, kind, bits });
    let own = vec(metric, FEW);
    (operator(), any::<[u64; 6]>(), any::<[i64; 2]>(), own).prop_map(|(operator, counts, watermarks, own)| {
        let [records_in, records_out, recent_in, recent_out, late_records_dropped, records_in_errors] = counts;
        let [input_watermark, output_watermark] = watermarks;
        OperatorMetrics {
            operator,
            records_in,
            records_out,
            recent_in,
            recent_out,
            input_watermark,
            output_watermark,
            late_records_dropped,
            records_in_errors,
            own,
        }
    })
}

pub(crate) fn execution() -> impl Strategy<Value = ExecutionReport> {
    let state = proptest::sample::select(&ExecutionState::ALL[..]);
    let told = (option::of(any::<String>()), option::of(progress()), any::<[bool; 2]>(), option::of(any::<u64>()));
    (job(), attempt(), state, told, vec(checkpoint(), FEW), any::<bool>()).prop_map(
        |(job, attempt, state, (failure, progress, [peer_lost, unrecoverable], start_ms), checkpoints, ended)| {
            ExecutionReport {
                job,
                attempt,
                state,
                failure,
                progress,
                peer_lost,
                unreachable: peer_lost.then(|| TaskManagerId("tm-2".to_owned())),
                unrecoverable,
                start_ms,
                checkpoints,
                ended,
            }
        },
    )
}

fn checkpoint_id() -> impl Strategy<Value = CheckpointId> {
    (1..=u64::MAX).prop_map(CheckpointId)
}

fn operator() -> impl Strategy<Value = OperatorId> {
    any::<[u8; 16]>().prop_map(OperatorId::from_bytes)
}

fn list() -> impl Strategy<Value = Vec<Vec<u8>>> {
    vec(bytes(), FEW)
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    vec(any::<u8>(), FEW)
}

fn state_file() -> impl Strategy<Value = StateFile> {
    let range = any::<(u16, u16)>().prop_map(|(a, b)| KeyGroupRange { first: a.min(b), last: a.max(b) });
    let digest = || any::<[u8; 32]>().prop_map(FileDigest::from_bytes);
    let packed = (digest(), any::<u64>(), any::<u64>())
        .prop_map(|(digest, offset, pack_bytes)| perennial_types::Packed { digest, offset, pack_bytes });
    let stored = (digest(), option::of(packed));
    (address(), any::<bool>(), any::<u64>(), any::<u32>(), option::of(range), option::of(stored), option::of(bytes()))
        .prop_map(|(name, shared, bytes, crc, key_groups, stored, inline)| StateFile {
            name,
            shared,
            bytes,
            crc,
            key_groups,
            digest: stored.map(|(digest, _)| digest),
            inline,
            packed: stored.and_then(|(_, packed)| packed),
        })
}

pub(crate) fn checkpoint() -> impl Strategy<Value = CheckpointReport> {
    let operator = (operator(), vec(state_file(), FEW), list(), list(), option::of(bytes())).prop_map(
        |(operator, keyed, list, union_list, broadcast)| OperatorSnapshot {
            operator,
            keyed,
            list,
            union_list,
            broadcast,
        },
    );
    let acked = (vec(operator, FEW), any::<bool>(), any::<[u64; 4]>()).prop_map(
        |(operators, finished, [bytes, sync_us, async_ms, align_us])| TaskSnapshot {
            operators,
            finished,
            bytes,
            sync_us,
            async_ms,
            align_us,
        },
    );
    let declined = prop_oneof![
        any::<String>().prop_map(Declined::Failed),
        Just(Declined::Leaderless),
        any::<String>().prop_map(|text| Declined::Retry(perennial_types::RetryCause::Reported(text))),
    ];
    let result = prop_oneof![acked.prop_map(Ok), declined.prop_map(Err)];
    (job(), attempt(), checkpoint_id(), result).prop_map(|(job, attempt, checkpoint, result)| CheckpointReport {
        job,
        attempt,
        checkpoint,
        result,
    })
}

pub(crate) fn trigger() -> impl Strategy<Value = TriggerCheckpoint> {
    let kind = prop_oneof![
        Just(SnapshotKind::Checkpoint),
        Just(SnapshotKind::Savepoint),
        any::<bool>().prop_map(|drain| SnapshotKind::Suspend { drain }),
        Just(SnapshotKind::FullCheckpoint),
    ];
    (checkpoint_id(), kind, any::<bool>(), address(), any::<u64>(), any::<bool>()).prop_map(
        |(checkpoint, kind, exactly_once, directory, at_ms, pack_files)| TriggerCheckpoint {
            checkpoint,
            kind,
            exactly_once,
            directory,
            at_ms,
            pack_files,
        },
    )
}

pub(crate) fn notify() -> impl Strategy<Value = NotifyCheckpoint> {
    (option::of(checkpoint_id()), vec(checkpoint_id(), FEW))
        .prop_map(|(completed, aborted)| NotifyCheckpoint { completed, aborted })
}

fn restore() -> impl Strategy<Value = TaskRestore> {
    let operator =
        (operator(), vec((address().prop_map_into(), state_file()), FEW), list(), list(), option::of(bytes()))
            .prop_map(|(operator, keyed, list, union_list, broadcast)| OperatorRestore {
                operator,
                taken: broadcast.is_some().then(|| OperatorInfo::new("uid", "name")),
                keyed,
                list,
                union_list: union_list.into(),
                broadcast: broadcast.map(Into::into),
            });
    let origin = (job(), option::of(address())).prop_map(|(job, newer)| JobOrigin {
        job: Some(job),
        output: if newer.is_some() { PreparedOutput::Doubtful } else { PreparedOutput::Committed },
        newer,
    });
    (checkpoint_id(), any::<bool>(), option::of(origin), vec(operator, FEW), any::<bool>()).prop_map(
        |(checkpoint, job_went_on, origin, operators, finished)| TaskRestore {
            checkpoint,
            job_went_on,
            origin,
            operators,
            finished,
        },
    )
}

fn executor() -> impl Strategy<Value = ExecutorReport> {
    (job(), address(), vec(execution(), FEW), checkpoint_id()).prop_map(
        |(job, data_address, executions, checkpoint)| ExecutorReport { job, data_address, executions, checkpoint },
    )
}

pub(crate) fn command_error() -> impl Strategy<Value = CommandError> {
    prop_oneof![
        fence().prop_map(|seen| CommandError::Stale { seen }),
        any::<String>().prop_map(CommandError::Failed),
        any::<String>().prop_map(CommandError::Unfit),
        Just(CommandError::ArtifactTooOld)
    ]
}

fn registration() -> impl Strategy<Value = Registration> {
    let who = (option::of(cluster()), address(), any::<[u8; 16]>(), address());
    let hardware =
        any::<(u32, [u64; 3])>().prop_map(|(cpu_cores, [memory_bytes, free_memory_bytes, managed_memory_bytes])| {
            Hardware { cpu_cores, memory_bytes, free_memory_bytes, managed_memory_bytes }
        });
    (who, 1..u32::MAX, any::<String>(), any::<u32>(), vec(executor(), FEW), hardware, any::<bool>()).prop_map(
        |((cluster, id, incarnation, host), slots, target, pid, executors, hardware, drained)| Registration {
            cluster,
            id: TaskManagerId(id),
            incarnation: Incarnation::from_bytes(incarnation),
            host,
            slots,
            target,
            pid,
            executors,
            hardware,
            drained,
            unfit: drained.then(|| "full".to_owned()),
            version: drained.then(|| pid.to_string()),
            probe_port: (pid % 3 > 0).then_some(ProbePort { port: slots as u16, is_data_port: drained }),
        },
    )
}

fn answer() -> impl Strategy<Value = CommandAnswer> {
    let result = prop_oneof![
        address().prop_map(|data_address| Ok(CommandDone::ExecutorReady { data_address })),
        Just(Ok(CommandDone::Done)),
        command_error().prop_map(Err),
    ];
    (any::<u64>(), result).prop_map(|(id, result)| CommandAnswer { id, result })
}

fn process() -> impl Strategy<Value = ProcessMetrics> {
    (any::<[u64; 5]>(), any::<[u32; 4]>()).prop_map(
        |(
            [cpu_ns, recent_cpu_ns, recent_ms, data_bytes, memory_bytes],
            [processors, threads, open_files, open_files_max],
        )| ProcessMetrics {
            memory_bytes,
            open_files,
            open_files_max,
            cpu_ns,
            recent_cpu_ns,
            recent_ms,
            processors,
            data_bytes,
            threads,
        },
    )
}

pub(crate) fn from_taskmanager() -> impl Strategy<Value = FromTaskManager> {
    prop_oneof![
        registration().prop_map(FromTaskManager::Register),
        (option::of(address()), any::<u64>(), process(), any::<u64>()).prop_map(
            |(id, stale_commands, process, epoch)| {
                let epoch = LeaderEpoch(epoch);
                FromTaskManager::Heartbeat { from: id.map(TaskManagerId), stale_commands, process, epoch }
            }
        ),
        answer().prop_map(FromTaskManager::Answer),
        execution().prop_map(FromTaskManager::Execution),
        vec(progress(), FEW).prop_map(FromTaskManager::Progress),
        group_watermark().prop_map(FromTaskManager::GroupWatermark),
        lease_request().prop_map(FromTaskManager::Lease),
        (
            ".{0,8}",
            proptest::option::of(proptest::collection::vec(
                (any::<[u8; 16]>().prop_map(JobId::from_bytes), ".{0,8}"),
                0..3
            ))
        )
            .prop_map(|(from, executors)| FromTaskManager::Pulse(super::Pulse {
                from: TaskManagerId(from),
                jobs_with_leases: executors.iter().flatten().skip(1).map(|(job, _)| *job).collect(),
                executors
            })),
        (job(), any::<String>(), any::<bool>()).prop_map(|(job, cause, own_doing)| FromTaskManager::ExecutorLost {
            job,
            cause,
            own_doing
        }),
        checkpoint().prop_map(FromTaskManager::Checkpoint),
        (address(), address(), any::<Option<String>>()).prop_map(|(name, address, error)| {
            FromTaskManager::LinksProbed(vec![LinkProbeResult { taskmanager: TaskManagerId(name), address, error }])
        }),
        (any::<u64>(), finding()).prop_map(|(id, finding)| FromTaskManager::Found { id, finding }),
    ]
}

pub(crate) fn deploy() -> impl Strategy<Value = Deploy> {
    let task = (attempt(), any::<u32>(), any::<[u8; 16]>(), option::of(restore())).prop_map(
        |(attempt, slot, allocation, restore)| TaskDeployment {
            attempt,
            slot: SlotIndex(slot),
            allocation: AllocationId::from_bytes(allocation),
            restore,
        },
    );
    let executor = (address(), address()).prop_map(|(taskmanager, data_address)| ExecutorAddress {
        taskmanager: TaskManagerId(taskmanager),
        data_address,
    });
    (vec(task, FEW), vec(executor, FEW)).prop_flat_map(|(tasks, executors)| {
        let places = if executors.is_empty() { 0..1 } else { FEW };
        let count = executors.len().max(1) as u32;
        let place = (attempt(), 0..count).prop_map(|(attempt, executor)| TaskPlacement { attempt, executor });
        let shape = (any::<[u8; 16]>(), any::<u32>(), 1..=MaxParallelism::UPPER_BOUND).prop_map(
            |(vertex, parallelism, max_parallelism)| VertexShape {
                vertex: VertexId::from_bytes(vertex),
                parallelism,
                max_parallelism: MaxParallelism::new(max_parallelism).unwrap(),
            },
        );
        (vec(place, places), vec(shape, FEW), any::<u32>()).prop_map(move |(placement, vertices, run_version_max)| {
            Deploy { tasks: tasks.clone(), placement, executors: executors.clone(), vertices, run_version_max }
        })
    })
}

fn start_executor() -> impl Strategy<Value = StartExecutor> {
    let texts = || btree_map(any::<String>(), any::<String>(), FEW);
    let plan = (option::of(any::<String>()), vec(any::<String>(), FEW), texts())
        .prop_map(|(job, args, config)| PlanRequest { job, args, config });
    let part = || {
        any::<([u8; 32], u64)>()
            .prop_map(|(digest, size)| super::Program { artifact: ArtifactDigest::from_bytes(digest), size })
    };
    let parts = (part(), part()).prop_map(|(program, attachments)| super::ArtifactParts { program, attachments });
    (any::<[u8; 32]>(), any::<u64>(), any::<String>(), option::of(parts), plan, any::<u64>(), texts()).prop_map(
        |(artifact, artifact_size, artifact_name, parts, request, structural_hash, config)| StartExecutor {
            artifact: ArtifactDigest::from_bytes(artifact),
            artifact_size,
            artifact_name,
            parts,
            request,
            structural_hash,
            config,
        },
    )
}

fn command() -> impl Strategy<Value = Command> {
    let action = prop_oneof![
        start_executor().prop_map(Action::StartExecutor),
        deploy().prop_map(Action::Deploy),
        vec(attempt(), FEW).prop_map(|attempts| Action::Cancel { attempts }),
        Just(Action::StopExecutor),
        trigger().prop_map(Action::TriggerCheckpoint),
        notify().prop_map(Action::NotifyCheckpoint),
    ];
    (fence(), any::<u64>(), job(), action).prop_map(|(fence, id, job, action)| Command { fence, id, job, action })
}

fn inquiry() -> impl Strategy<Value = Inquiry> {
    let file = prop_oneof![Just(LogName::Log), Just(LogName::Output), "[a-z]{1,5}".prop_map(LogName::Named)];
    prop_oneof![
        Just(Inquiry::LogFiles),
        Just(Inquiry::Threads),
        (file, any::<u64>()).prop_map(|(file, offset)| Inquiry::ReadLog { file, offset }),
    ]
}

fn finding() -> impl Strategy<Value = Finding> {
    let file = (any::<String>(), any::<u64>(), any::<u64>()).prop_map(|(name, size, modified_ms)| LogFile {
        name,
        size,
        modified_ms,
    });
    let thread = (any::<String>(), any::<String>()).prop_map(|(name, text)| ThreadState { name, text });
    prop_oneof![
        vec(file, FEW).prop_map(Finding::LogFiles),
        (vec(any::<u8>(), FEW), any::<u64>()).prop_map(|(bytes, size)| Finding::Chunk { bytes: bytes.into(), size }),
        vec(thread, FEW).prop_map(Finding::Threads),
        any::<String>().prop_map(Finding::Missing),
    ]
}

pub(crate) fn to_taskmanager() -> impl Strategy<Value = ToTaskManager> {
    let leader = (option::of(any::<u64>()), any::<String>());
    let leadership = (option::of(cluster()), any::<u64>(), any::<u64>(), leader, vec(any::<String>(), FEW)).prop_map(
        |(cluster, from, epoch, (leader, leader_address), jobmanagers)| Leadership {
            cluster,
            from: JobManagerId(from),
            epoch: LeaderEpoch(epoch),
            leader: leader.map(JobManagerId),
            leader_address,
            jobmanagers,
        },
    );
    prop_oneof![
        leadership.prop_map(ToTaskManager::Leadership),
        (cluster(), any::<bool>())
            .prop_map(|(cluster, grants_leases)| ToTaskManager::Registered { cluster, grants_leases }),
        any::<String>().prop_map(|reason| ToTaskManager::Refused { reason }),
        Just(ToTaskManager::Heartbeat),
        any::<([u8; 32], u64)>().prop_map(|(digest, size)| {
            let programs = vec![super::Program { artifact: ArtifactDigest::from_bytes(digest), size }];
            let digest = perennial_types::FileDigest::from_bytes(digest);
            let runs =
                vec![super::StoredRun { digest, bytes: size, checkpoint_ms: !size, is_index_only: size % 2 == 0 }];
            ToTaskManager::Prefetch { programs, runs }
        }),
        Just(ToTaskManager::PauseTransfers),
        group_watermark().prop_map(ToTaskManager::GroupWatermark),
        lease_grant().prop_map(ToTaskManager::Lease),
        command().prop_map(ToTaskManager::Command),
        (address(), address(), any::<Option<[u8; 16]>>()).prop_map(|(name, address, bytes)| {
            let incarnation = bytes.map(Incarnation::from_bytes);
            ToTaskManager::ProbeLinks(vec![LinkProbe { taskmanager: TaskManagerId(name), address, incarnation }])
        }),
        (fence(), any::<bool>()).prop_map(|(fence, on)| ToTaskManager::Drain { fence, on }),
        (any::<String>(), any::<u64>()).prop_map(|(filter, lasts_ms)| {
            ToTaskManager::LogLevel(LogLevel { filter, lasts: Duration::from_millis(lasts_ms) })
        }),
        (any::<u64>(), inquiry()).prop_map(|(id, inquiry)| ToTaskManager::Inquiry { id, inquiry }),
    ]
}
