//! The registry: every option there is.

use std::num::NonZeroU32;
use std::time::Duration;

use super::{
    AnyOption, CheckpointingMode, ConfigOption, ExternalizedCheckpointRetention, PortRanges, RestartStrategyType,
    SinkFencing,
};
use crate::{ByteSize, ClaimMode, JobId};

/// Declares the options and the list of all of them, in one place so that none is forgotten.
macro_rules! options {
    ($($name:ident: $type:ty = $key:literal, $default:literal, $doc:literal;)*) => {
        $(
            #[doc = concat!("`", $key, "`, default `", $default, "`. ", $doc)]
            pub const $name: ConfigOption<$type> = ConfigOption::new($key, $default, $doc);
        )*

        static ALL: &[AnyOption] = &[$($name.erased()),*];
    };
}

options! {
    // --- JobManager
    JOBMANAGER_RPC_ADDRESS: String = "jobmanager.rpc.address", "localhost",
        "Host name or address that this JobManager advertises to other processes.";
    JOBMANAGER_RPC_PORT: u16 = "jobmanager.rpc.port", "6123",
        "Port at which JobManagers and TaskManagers reach this JobManager; 0 picks a free port. If it is not set, a \
         JobManager on localhost takes the port of its own entry in `jobmanager.raft.peers`.";
    JOBMANAGER_RPC_BIND_PORT: Option<u16> = "jobmanager.rpc.bind-port", "",
        "Port that this JobManager listens on, if NAT maps it to another port. By default, \
         `jobmanager.rpc.port`.";
    JOBMANAGER_BIND_HOST: Option<String> = "jobmanager.bind-host", "",
        "Address that the JobManager's RPC port listens on, or `*` for all interfaces. By default, all interfaces if \
         the processes use TLS with each other, else loopback.";
    JOBMANAGER_RESOURCE_ID: Option<String> = "jobmanager.resource-id", "",
        "Name of this JobManager in its Raft group. By default, the name of the `jobmanager.raft.peers` entry with \
         this process's address.";
    JOBMANAGER_RAFT_PEERS: Vec<String> = "jobmanager.raft.peers", "",
        "JobManagers that bootstrap the Raft group, each as name=host:port or host:port. Leave it empty for a single \
         JobManager. A JobManager that joins later contacts these addresses.";
    JOBMANAGER_RAFT_JOIN: bool = "jobmanager.raft.join", "false",
        "If true, this JobManager never bootstraps a group. It waits until `perennial member add` adds it to the \
         group of `jobmanager.raft.peers`. A JobManager that is not in that list always waits to be added.";
    JOBMANAGER_DATA_DIR: Option<String> = "jobmanager.data-dir", "",
        "Directory of the cluster's metadata (the Raft log and its state). By \
         default, `jobmanager-PORT` below `process.working-dir` or `io.tmp.dirs` if one of them is set, else below \
         `$XDG_STATE_HOME/perennial` (`~/.local/state/perennial`, or `/var/lib/perennial` for root). Metadata that \
         is already in `/tmp/perennial` stays in use.";
    JOBMANAGER_DATA_DIR_MIN_FREE_SPACE: ByteSize = "jobmanager.data-dir.min-free-space", "64 mb",
        "Free space that a JobManager needs on the disk of its data directory. With less, it accepts no new jobs and \
         job executables, and transfers its leadership. 0 allows it to fill the disk.";
    JOBMANAGER_BLOBS_DIR: Option<String> = "jobmanager.blobs.dir", "",
        "Directory where a JobManager keeps the job executables and the files of checkpoints that the cluster stores itself. \
         By default `blobs` below `jobmanager.data-dir`. On a disk of its own, large checkpoints do not compete with the metadata log.";
    JOBMANAGER_BLOBS_MIN_FREE_SPACE: Option<ByteSize> = "jobmanager.blobs.min-free-space", "",
        "Free space that a JobManager leaves on the disk of `jobmanager.blobs.dir`. With less it accepts no \
         files: they go to the other JobManagers. By default 1 gb, or 5 % of a disk of less than 20 gb.";
    JOBMANAGER_BACKUP_DIR: Option<String> = "jobmanager.backup.dir", "",
        "Shared directory or `s3://` URI to which the leader writes scheduled backups. Without this option it writes none.";
    JOBMANAGER_BACKUP_INTERVAL: Duration = "jobmanager.backup.interval", "1 h",
        "Time from the start of one scheduled backup to the start of the next. 0 disables the schedule.";
    JOBMANAGER_BACKUP_RETAINED: NonZeroU32 = "jobmanager.backup.num-retained", "3",
        "Number of backups to retain. Older ones are deleted after each successful backup.";
    JOBMANAGER_BACKUP_RESTORE_FROM: Option<String> = "jobmanager.backup.restore-from", "",
        "Backup that a JobManager restores at startup if its data directory has no metadata: either a backup \
         directory (its newest backup is used) or a `backup-N.manifest` file in it. Remove the option once the \
         cluster runs.";
    JOBMANAGER_BACKUP_DRILL: bool = "jobmanager.backup.drill", "false",
        "If true, the JobManager only checks that the jobs of a restored backup could resume. It runs no jobs, starts \
         no TaskManagers, and writes no backups or archives.";
    JOBMANAGER_RAFT_HEARTBEAT_INTERVAL: Duration = "jobmanager.raft.heartbeat-interval", "50 ms",
        "Interval between the leader's heartbeats to the other JobManagers.";
    JOBMANAGER_RAFT_ELECTION_TIMEOUT_MIN: Duration = "jobmanager.raft.election-timeout.min", "150 ms",
        "Minimum time without a heartbeat before a JobManager starts a leader election. Must be more than twice \
         `jobmanager.raft.heartbeat-interval`.";
    JOBMANAGER_RAFT_ELECTION_TIMEOUT_MAX: Duration = "jobmanager.raft.election-timeout.max", "300 ms",
        "Maximum time without a heartbeat before a JobManager starts a leader election.";
    JOBMANAGER_RAFT_SNAPSHOT_ENTRIES: u64 = "jobmanager.raft.snapshot-entries", "10000",
        "Number of log entries after which the metadata store writes a snapshot.";
    JOBMANAGER_RAFT_LOG_ENTRIES_KEPT: u64 = "jobmanager.raft.log-entries-kept", "50000",
        "Number of Raft log entries to keep after a snapshot, so that a lagging JobManager can catch up from the log. \
         Fewer are kept when they take many megabytes.";
    JOBMANAGER_PLAN_TIMEOUT: Duration = "jobmanager.plan-timeout", "10 s",
        "Timeout for a job's program to build its JobGraph.";
    JOBSTORE_MAX_CAPACITY: u32 = "jobstore.max-capacity", "100",
        "Number of ended jobs that stay listed.";
    DEPLOYMENTS_PRUNE_CHECKPOINTS: bool = "jobmanager.deployments.prune-checkpoints", "false",
        "If true, a deployment retains only the last checkpoint that a stateless upgrade or a restored savepoint has \
         replaced, and deletes the one before it. If false, it retains all of them.";
    JOBSTORE_EXPIRATION_TIME: Duration = "jobstore.expiration-time", "3600 s",
        "Time that an ended job stays listed.";
    SHUTDOWN_ON_APPLICATION_FINISH: bool = "execution.shutdown-on-application-finish", "true",
        "If false, the JobManager of `standalone-job` keeps running after its job has ended, and shows the result.";
    PIPELINE_JOB_ID: Option<JobId> = "pipeline.job-id", "",
        "Id of the job of `standalone-job`, unless `--job-id` is given.";
    PIPELINE_CLASSPATHS: Vec<String> = "pipeline.classpaths", "",
        "Job executable and additional files for `standalone-job`. Ignored if `--jars` is given or the directory \
         `usrlib` contains files.";
    JOBMANAGER_ARCHIVE_DIR: Option<String> = "jobmanager.archive.fs.dir", "",
        "Directory or URI for archives of ended jobs, which a history server shows. The leader writes an archive when \
         a job ends. Without this option it writes none.";
    PROCESS_WORKING_DIR: Option<String> = "process.working-dir", "",
        "Directory for the files that a process keeps. By default, a directory below `io.tmp.dirs`, except for \
         `jobmanager.data-dir`.";
    IO_TMP_DIRS: String = "io.tmp.dirs", "/tmp",
        "Directory for temporary files.";
    PARALLELISM_DEFAULT: NonZeroU32 = "parallelism.default", "1",
        "Parallelism of operators that do not set their own.";

    // --- metrics
    METRICS_PROM_PORT: Option<PortRanges> = "metrics.reporter.prom.port", "",
        "Port on which a process serves its metrics to Prometheus. Given a range or list, the first free port is \
         used. Without it and without `metrics.reporter.prom.factory.class`, no port is opened.";
    METRICS_PROM_FACTORY: Option<String> = "metrics.reporter.prom.factory.class", "",
        "Class name of Flink's Prometheus reporter factory. If it is set, metrics are served on port 9249, unless \
         `metrics.reporter.prom.port` names another.";

    // --- provisioning of TaskManagers
    PROVIDER_DEPLOYMENT: Option<String> = "resourcemanager.provider.kubernetes-deployment", "",
        "Kubernetes Deployment of TaskManagers, in the JobManager's namespace, that the leader scales. Without this \
         option or `resourcemanager.provider.command`, you start TaskManagers yourself.";
    PROVIDER_COMMAND: Option<String> = "resourcemanager.provider.command", "",
        "Shell command that the leader runs to start and stop TaskManagers. It is read only from the JobManager's own \
         configuration.";
    PROVIDER_COMMAND_TIMEOUT: Duration = "resourcemanager.provider.command-timeout", "1 min",
        "Time after which `resourcemanager.provider.command` is killed and counts as failed.";
    TASKMANAGER_IDLE_TIMEOUT: Duration = "resourcemanager.taskmanager-timeout", "30 s",
        "Time after which the leader releases an idle TaskManager. Applies only if a `resourcemanager.provider.…` \
         option lets the leader start TaskManagers.";
    SLOTS_MIN: u32 = "slotmanager.number-of-slots.min", "0",
        "Number of slots that the leader provisions even without jobs. Applies only if a `resourcemanager.provider.…` \
         option lets the leader start TaskManagers.";
    SLOTS_MAX: Option<u32> = "slotmanager.number-of-slots.max", "",
        "Maximum number of slots that the leader provisions. By default, there is no limit. Applies only if a \
         `resourcemanager.provider.…` option lets the leader start TaskManagers.";

    // --- slots, heartbeats
    SLOT_REQUEST_TIMEOUT: Duration = "slot.request.timeout", "5 min",
        "Timeout for a job's slot requests. A timeout counts as a failure, and the restart strategy decides whether \
         the job keeps waiting.";
    HEARTBEAT_INTERVAL: Duration = "heartbeat.interval", "1 s",
        "Interval between heartbeats of TaskManagers and JobManagers.";
    HEARTBEAT_TIMEOUT: Duration = "heartbeat.timeout", "5 s",
        "Time without a heartbeat after which a process is considered lost.";
    SUSPICION_TIMEOUT: Option<Duration> = "resourcemanager.suspicion-timeout", "",
        "If a majority of JobManagers hear nothing from a TaskManager for this long, jobs whose last checkpoint is \
         younger than heartbeat.timeout move their tasks from that TaskManager to free slots. By default 8 % of \
         heartbeat.timeout, and at least 400 ms. 0 turns this off.";
    LINK_PROBE_INTERVAL: Duration = "resourcemanager.link-probe-interval", "2 s",
        "Interval at which TaskManagers test whether they reach each other, for the health verdict. 0 turns this off.";
    TASK_CANCELLATION_TIMEOUT: Duration = "task.cancellation.timeout", "3 min",
        "Timeout for a cancelled task to end. After it, the job's process on that TaskManager is killed, with all its \
         tasks. 0 disables the timeout. A job can override this value.";

    // --- TaskManager
    TASKMANAGER_SLOTS: NonZeroU32 = "taskmanager.numberOfTaskSlots", "1",
        "Number of slots that this TaskManager offers.";
    TASKMANAGER_HOST: Option<String> = "taskmanager.host", "",
        "Host name or address at which other TaskManagers reach the job processes of this one. By default, the \
         address of this machine that faces the JobManagers.";
    TASKMANAGER_BIND_HOST: Option<String> = "taskmanager.bind-host", "",
        "Address to which a TaskManager binds its health probe port and the data ports of its job processes, or `*` \
         for all interfaces. By default loopback, but data ports with TLS listen on all interfaces.";
    TASKMANAGER_DATA_PORT: u16 = "taskmanager.data.port", "0",
        "Data exchange port of a TaskManager's first job process; each further process takes the next free port. With \
         0, each process picks any free port.";
    TASKMANAGER_DATA_BIND_PORT: Option<u16> = "taskmanager.data.bind-port", "",
        "First data port that a TaskManager's job processes listen on, if NAT maps it to another port. By default, \
         `taskmanager.data.port`.";
    TASKMANAGER_RPC_PORT: Option<PortRanges> = "taskmanager.rpc.port", "",
        "Port for health probes of a TaskManager. Given a range or list, the first free port is used. `/readyz` \
         succeeds while a JobManager has accepted the TaskManager. Without this option no port is opened.";
    TASKMANAGER_RPC_BIND_PORT: Option<PortRanges> = "taskmanager.rpc.bind-port", "",
        "Port that a TaskManager listens on for probes, if NAT maps it to another port. By default, \
         `taskmanager.rpc.port`.";
    TASKMANAGER_RESOURCE_ID: Option<String> = "taskmanager.resource-id", "",
        "Name of this TaskManager. By default, it consists of the host and the process id, and stays the same after a \
         restart only if `process.working-dir` is set.";
    TASKMANAGER_JOBMANAGERS: Vec<String> = "taskmanager.jobmanagers", "",
        "JobManagers at which this TaskManager registers, as host:port. By default, `jobmanager.raft.peers`, else \
         `jobmanager.rpc.address`.";
    TASKMANAGER_REGISTRATION_TIMEOUT: Duration = "taskmanager.registration.timeout", "5 min",
        "Time that a new TaskManager waits for a JobManager to accept it. After it, the TaskManager exits.";
    TASKMANAGER_STDOUT_MAX_SIZE: ByteSize = "taskmanager.stdout.max-size", "16 mb",
        "Size at which the file with the output of a job's tasks is rolled. One older file is kept.";
    TASKMANAGER_ARTIFACT_CACHE_SIZE: ByteSize = "taskmanager.artifact-cache.max-size", "1 gb",
        "Total size of unused job executables that a TaskManager keeps. Above it, the oldest are removed.";
    EXECUTOR_ORPHAN_TIMEOUT: Duration = "executor.orphan-timeout", "10 min",
        "Time after which an executor (a job's process on a TaskManager) stops itself if it reaches neither a \
         TaskManager nor a JobManager.";
    EXECUTOR_START_TIMEOUT: Duration = "executor.start-timeout", "30 s",
        "Timeout for a new executor (a job's process on a TaskManager) to start accepting commands.";

    // --- data plane
    BUFFER_TIMEOUT: Duration = "execution.buffer-timeout.interval", "5 ms",
        "Maximum time that a record waits in a batch that is not full. 0 sends every batch at once.";
    SINK_FENCING: SinkFencing = "execution.sink.fencing", "auto",
        "How at-least-once sinks are stopped when their task has been replaced. `auto`: sinks that write by key are \
         fenced by the database, or else need a lease from the leader. `lease`: all need a lease, and so wait while \
         the JobManagers have no quorum. `best-effort`: none needs a lease, and late writes can overwrite newer rows. \
         Set it per job: jobs built with 0.1.4 refuse it.";
    PROCESS_MEMORY_SIZE: Option<ByteSize> = "taskmanager.memory.process.size", "",
        "Total memory of a TaskManager and its job processes. It sizes the memory for state and is not a hard limit. \
         If the container or machine has less memory, that amount is used instead. 0 means unset.";
    MANAGED_MEMORY_SIZE: Option<ByteSize> = "taskmanager.memory.managed.size", "",
        "Memory for keyed state, divided equally among the slots. State beyond it spills to the local disk. If unset \
         or 0, `taskmanager.memory.managed.fraction` applies.";
    MANAGED_MEMORY_FRACTION: f64 = "taskmanager.memory.managed.fraction", "0.8",
        "Memory for keyed state as a fraction of the TaskManager's total memory. 0 means the default.";
    NETWORK_SEGMENT_SIZE: ByteSize = "taskmanager.memory.segment-size", "64 kb",
        "Maximum size of a batch between tasks.";
    NETWORK_BUFFERS_PER_CHANNEL: NonZeroU32 = "taskmanager.network.memory.buffers-per-channel", "8",
        "Number of batches that may be in flight on a channel between two tasks (its flow-control credit).";
    OPERATOR_CHAINING: bool = "pipeline.operator-chaining.enabled", "true",
        "If true, operators run in one task where the rules for chaining allow it. If false, each operator is a \
         task of its own.";
    PIPELINE_NAME: Option<String> = "pipeline.name", "",
        "Name of the job in listings. By default, the name that the job's program gives it.";
    PIPELINE_ALLOW_DUPLICATE: bool = "pipeline.allow-duplicate", "false",
        "If true, an unbounded job may start although a running job writes the same rows to the same output.";
    PIPELINE_BOUNDED: bool = "pipeline.bounded", "false",
        "Whether all sources of a job are declared to end. The job sets this option itself.";
    PIPELINE_MAX_PARALLELISM: i32 = "pipeline.max-parallelism", "-1",
        "Number of key groups of operators that do not set their own, which is also their highest parallelism. -1 \
         derives it from the parallelism.";
    PIPELINE_OBJECT_STORE: Option<String> = "pipeline.object-store", "",
        "An `s3://…` address that the job accesses, such as its input. The job sets this option itself. TaskManagers \
         then pass their `AWS_…` environment variables to the job's processes.";
    PIPELINE_SQL_BACKFILL: bool = "pipeline.sql.backfill", "false",
        "Whether the job rebuilds a materialized table: its first checkpoint waits until it has read its existing input. \
         The leader sets this option.";
    PIPELINE_SQL_BACKFILL_DELAY: Duration = "pipeline.sql.backfill-delay", "0 ms",
        "How much longer that checkpoint waits, so that inputs without new rows become idle and windows fire. The job \
         sets this option itself.";
    PIPELINE_SQL_BACKFILL_FORCED: bool = "pipeline.sql.backfill-forced", "false",
        "Whether that job may erase rows of other writers. The leader sets this option for `REBUILD FORCE`.";
    PIPELINE_SQL_BOUNDED: bool = "pipeline.sql.bounded", "false",
        "Whether all sources of a SQL job end. The job sets this option itself.";
    PIPELINE_SQL_CONNECTIONS: Option<String> = "pipeline.sql.connections", "",
        "JSON array of the catalog's connections that a SQL job uses. It is set at submission, so that `ALTER CONNECTION` \
         can list the job.";
    PIPELINE_SQL_QUERY_TIME: Option<u64> = "pipeline.sql.query-time", "",
        "The current time of a SQL job in batch mode, in milliseconds since 1970. Unless it is given, the job sets it when it \
         is planned.";
    PIPELINE_SQL_SCRIPT: Option<String> = "pipeline.sql.script", "",
        "Statements of a SQL job without their passwords, for the web UI. The job sets this option itself.";
    PIPELINE_SQL_SECRETS: Option<String> = "pipeline.sql.secrets", "",
        "JSON array of the values for `${secret:1}`, `${secret:2}` and so on in the script of a SQL job. `perennial sql` \
         sets it, so that passwords are not among the job's arguments.";
    AUTO_WATERMARK_INTERVAL: Duration = "pipeline.auto-watermark-interval", "200 ms",
        "How often watermarks are emitted. With 0, none are emitted before the end of the input.";
    WATERMARK_MAX_FUTURE_SKEW: Duration = "pipeline.watermark.max-future-skew", "1 d",
        "How far a timestamp may be ahead of the clock and still advance the watermark. Later records are processed, \
         and counted in `numFutureTimestamps`. With 0, there is no limit.";
    ALLOW_UNALIGNED_SOURCE_SPLITS: bool = "pipeline.watermark-alignment.allow-unaligned-source-splits", "false",
        "Applies to watermark alignment of a source that cannot pause single splits. If true, whole subtasks are \
         paused instead. If false, the job fails when a split has to pause. The Kafka source can pause single \
         partitions.";

    // --- checkpoints
    CHECKPOINTING_INTERVAL: Option<Duration> = "execution.checkpointing.interval", "",
        "Time from the start of one checkpoint of a job to the start of the next. The default is 10 s on a cluster and in \
         SQL. A local Rust job has that default only if it is unbounded and has a transactional sink. 0 disables \
         checkpoints.";
    CHECKPOINTING_TIMEOUT: Duration = "execution.checkpointing.timeout", "10 min",
        "Time after which a checkpoint in progress is aborted.";
    CHECKPOINTING_MIN_PAUSE: Duration = "execution.checkpointing.min-pause", "0 ms",
        "Minimum time between the end of a checkpoint and the start of the next.";
    CHECKPOINTING_MODE: CheckpointingMode = "execution.checkpointing.mode", "EXACTLY_ONCE",
        "Guarantee for state that is restored. `EXACTLY_ONCE`: each record takes effect once; at a checkpoint, \
         tasks wait for the barriers of all their inputs. `AT_LEAST_ONCE`: tasks never wait, but some records may \
         take effect twice.";
    CHECKPOINTING_CONCURRENT_MAX: NonZeroU32 = "execution.checkpointing.max-concurrent-checkpoints", "1",
        "Number of checkpoints of a job that may be in progress at the same time.";
    CHECKPOINTING_FAILURES_TOLERATED: u32 = "execution.checkpointing.tolerable-failed-checkpoints", "0",
        "Number of checkpoints that may fail in a row; one more causes a job failure. A checkpoint fails if a task \
         cannot write it, if it takes too long, or if its metadata cannot be written.";
    CHECKPOINTING_RETAINED: NonZeroU32 = "execution.checkpointing.num-retained", "1",
        "Number of completed checkpoints to retain for each job.";
    CHECKPOINTING_EXTERNALIZED: ExternalizedCheckpointRetention = "execution.checkpointing.externalized-checkpoint-retention", "DELETE_ON_CANCELLATION",
        "Which jobs retain their newest checkpoints when they end. `DELETE_ON_CANCELLATION`: jobs that failed. \
         `RETAIN_ON_CANCELLATION`: jobs that failed or were cancelled. `NO_EXTERNALIZED_CHECKPOINTS`: none. The user \
         owns these checkpoints, and Perennial does not delete them. A job that cannot start, or that ends with \
         uncommitted output, always retains them.";
    CHECKPOINTING_INCREMENTAL: bool = "execution.checkpointing.incremental", "false",
        "If true, a checkpoint writes only the keyed state that has changed since the previous checkpoint. If \
         false, it writes all of it. The default is true if `execution.checkpointing.dir` is not set.";
    CHECKPOINTS_AFTER_TASKS_FINISH: bool = "execution.checkpointing.checkpoints-after-tasks-finish", "true",
        "If true, a task whose input has ended stays until a checkpoint contains all its work. If false, its sinks \
         commit at once what they wrote since the last checkpoint, and may write it again if another task fails.";
    CHECKPOINTING_DIR: Option<String> = "execution.checkpointing.dir", "",
        "Directory or URI for the checkpoints of all jobs, accessible to all JobManagers and TaskManagers. By \
         default, checkpoints are stored in the cluster, on a majority of the JobManagers.";
    SAVEPOINT_DIR: Option<String> = "execution.checkpointing.savepoint-dir", "",
        "Default directory or URI for savepoints, accessible to all JobManagers and TaskManagers. If unset, a job \
         that stores its checkpoints in the cluster stores its savepoints there too.";

    // --- S3
    S3_ENDPOINT: Option<String> = "s3.endpoint", "",
        "Endpoint of an S3-compatible server, such as `http://minio:9000`. By default, Amazon's endpoint for the \
         region. All `s3.…` options are set on processes, not on jobs.";
    S3_REGION: Option<String> = "s3.region", "",
        "Region of the buckets. By default, the environment variable `AWS_REGION`, else us-east-1.";
    S3_ACCESS_KEY: Option<String> = "s3.access-key", "",
        "Access key id for S3. By default, the environment variables `AWS_…`, else the role of the \
         machine or container.";
    S3_SECRET_KEY: Option<String> = "s3.secret-key", "",
        "Secret access key for `s3.access-key`.";
    S3_PATH_STYLE_ACCESS: bool = "s3.path.style.access", "false",
        "If true, requests name the bucket in the path instead of the host. Most servers other than Amazon's need it.";

    // --- start from a checkpoint
    STATE_RECOVERY_PATH: Option<String> = "execution.state-recovery.path", "",
        "Directory of the savepoint or retained checkpoint that a job starts from if it is submitted without \
         `--fromSavepoint`.";
    STATE_RECOVERY_IGNORE_UNCLAIMED: bool = "execution.state-recovery.ignore-unclaimed-state", "false",
        "If true, state of operators that the job does not have is skipped, as with `--allowNonRestoredState`. If \
         false, a job does not start from such state.";
    STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT: bool = "execution.state-recovery.accept-inexact-output", "false",
        "Applies when a job is restored from a savepoint or checkpoint and the data in its sinks' target systems has \
         changed since, or the job would drop or skip the uncommitted output of an earlier one. If true, the job \
         continues although its output will have missing records or duplicates, and \
         logs what is affected. If false, the job fails before it writes anything.";
    STATE_RECOVERY_CLAIM_MODE: ClaimMode = "execution.state-recovery.claim-mode", "NO_CLAIM",
        "Owner of the files that a job starts from, as with `--claimMode`. `NO_CLAIM`: the user. `CLAIM`: the job, \
         which deletes the files when it no longer needs them.";

    // --- autoscaling
    AUTOSCALER_ENABLED: bool = "job.autoscaler.enabled", "false",
        "If true, the leader adjusts the job's parallelism to its load.";
    AUTOSCALER_SCALING_ENABLED: bool = "job.autoscaler.scaling.enabled", "true",
        "If false, the autoscaler only shows its recommendations.";
    AUTOSCALER_STABILIZATION: Duration = "job.autoscaler.stabilization.interval", "30 s",
        "Time after a start, restart or rescale in which the autoscaler ignores the job's metrics.";
    AUTOSCALER_METRICS_WINDOW: Duration = "job.autoscaler.metrics.window", "1 min",
        "Time over which the autoscaler averages rates and busy time; at least 3 s.";
    AUTOSCALER_UTILIZATION_TARGET: f64 = "job.autoscaler.utilization.target", "0.7",
        "Fraction of the time that the busiest subtask should be busy after a rescale, from 0.01 to 0.95.";
    AUTOSCALER_UTILIZATION_BOUNDARY: f64 = "job.autoscaler.target.utilization.boundary", "0.3",
        "How far the utilization may differ from its target without a rescale.";
    AUTOSCALER_UTILIZATION_MAX: Option<f64> = "job.autoscaler.utilization.max", "",
        "Utilization above which the job is scaled up; at most 0.95. By default, the target utilization plus the \
         utilization boundary.";
    AUTOSCALER_UTILIZATION_MIN: Option<f64> = "job.autoscaler.utilization.min", "",
        "Utilization below which the job is scaled down. By default, the target utilization minus the utilization \
         boundary.";
    AUTOSCALER_CATCH_UP: Duration = "job.autoscaler.catch-up.duration", "5 min",
        "Time in which the job should process the backlog of its sources. 0 adds no capacity for a backlog.";
    AUTOSCALER_SCALE_UP_MAX_FACTOR: f64 = "job.autoscaler.scale-up.max-factor", "3",
        "Maximum capacity that one scale-up adds to a vertex, as a multiple of its current capacity.";
    AUTOSCALER_SCALE_DOWN_INTERVAL: Duration = "job.autoscaler.scale-down.interval", "10 min",
        "Time for which the utilization must stay low before the job is scaled down.";
    AUTOSCALER_SCALE_DOWN_MAX_FACTOR: f64 = "job.autoscaler.scale-down.max-factor", "0.6",
        "Largest fraction of a vertex's subtasks that one scale-down removes.";
    AUTOSCALER_MIN_PARALLELISM: NonZeroU32 = "job.autoscaler.vertex.min-parallelism", "1",
        "Parallelism below which the autoscaler does not scale a vertex down.";
    AUTOSCALER_MAX_PARALLELISM: NonZeroU32 = "job.autoscaler.vertex.max-parallelism", "200",
        "Parallelism above which the autoscaler does not scale a vertex up.";
    AUTOSCALER_EFFECTIVENESS_DETECTION: bool = "job.autoscaler.scaling.effectiveness.detection.enabled", "true",
        "If true, a scale-up that gains too little capacity blocks the next scale-up for an hour.";
    AUTOSCALER_EFFECTIVENESS_THRESHOLD: f64 = "job.autoscaler.scaling.effectiveness.threshold", "0.1",
        "A scale-up counts as ineffective if it achieves less than this fraction of the expected gain in capacity.";

    // --- restarts
    RESTART_STRATEGY: Option<RestartStrategyType> = "restart-strategy.type", "",
        "Decides if and when a job restarts after a failure. If unset, a job with checkpoints restarts as with \
         `exponential-delay`, but usually at once if a process or machine was lost. Without checkpoints, a bounded \
         job restarts only after such a loss, and an unbounded job never restarts.";
    RESTART_ATTEMPTS_WITHOUT_PROGRESS: Option<u32> = "restart-strategy.attempts-without-progress", "",
        "Restarts in a row that failed tasks may cause on a cluster; one more failure fails the job. A checkpoint \
         in which a source has advanced, 1 s or more after a restart, resets the count. Lost processes and machines do not \
         count. The default is 5 for a bounded SQL job without a checkpoint interval and without `restart-strategy` \
         options. For such a Rust job, bounded or not, it is 5 with a transactional sink, and else 0. Deployments and \
         other jobs have no limit.";
    RESTART_FIXED_DELAY_ATTEMPTS: u32 = "restart-strategy.fixed-delay.attempts", "1",
        "Restarts allowed with `fixed-delay`; the next failure fails the job.";
    RESTART_FIXED_DELAY_DELAY: Duration = "restart-strategy.fixed-delay.delay", "1 s",
        "Delay before each restart with `fixed-delay`.";
    RESTART_FAILURE_RATE_MAX: u32 = "restart-strategy.failure-rate.max-failures-per-interval", "1",
        "Failures allowed within the interval of `failure-rate`; one more fails the job.";
    RESTART_FAILURE_RATE_INTERVAL: Duration = "restart-strategy.failure-rate.failure-rate-interval", "1 min",
        "Interval in which `failure-rate` counts failures.";
    RESTART_FAILURE_RATE_DELAY: Duration = "restart-strategy.failure-rate.delay", "1 s",
        "Delay before each restart with `failure-rate`.";
    RESTART_BACKOFF_INITIAL: Duration = "restart-strategy.exponential-delay.initial-backoff", "1 s",
        "Initial delay before a restart with `exponential-delay`.";
    RESTART_BACKOFF_MAX: Duration = "restart-strategy.exponential-delay.max-backoff", "1 min",
        "Maximum delay before a restart with `exponential-delay`.";
    RESTART_BACKOFF_MULTIPLIER: f64 = "restart-strategy.exponential-delay.backoff-multiplier", "1.5",
        "Factor by which each delay of `exponential-delay` is longer than the previous one.";
    RESTART_BACKOFF_RESET: Duration = "restart-strategy.exponential-delay.reset-backoff-threshold", "1 h",
        "Time without a failure after which `exponential-delay` starts again with its initial delay.";
    RESTART_BACKOFF_JITTER: f64 = "restart-strategy.exponential-delay.jitter-factor", "0.1",
        "Fraction by which each delay of `exponential-delay` varies at random, so that jobs do not all restart at \
         the same time.";
    RESTART_BACKOFF_ATTEMPTS: u32 = "restart-strategy.exponential-delay.attempts-before-reset-backoff", "2147483647",
        "Consecutive failures allowed with `exponential-delay`; one more fails the job.";

    // --- REST and client
    REST_ADDRESS: Option<String> = "rest.address", "",
        "Host name or address at which clients reach the REST port. By default, `jobmanager.rpc.address`.";
    REST_PORT: u16 = "rest.port", "8081",
        "Port for REST and for clients such as `perennial run`; 0 picks a free port.";
    REST_BIND_PORT: Option<PortRanges> = "rest.bind-port", "",
        "Port that a JobManager listens on for REST and clients. Given a range or list, the first free port is used. \
         By default, `rest.port`.";
    REST_BIND_ADDRESS: Option<String> = "rest.bind-address", "",
        "Address that the REST port and the port for Prometheus listen on, or `*` for all interfaces. By default \
         loopback, but a REST port that requires tokens or client certificates listens on all interfaces.";
    REST_ALLOWED_HOSTS: Vec<String> = "rest.allowed-hosts", "",
        "Further host names under which the REST port and the history server answer, such as that of a proxy. \
         `*.example.com` matches all subdomains, and `*` every name. IP addresses, names without a dot, Kubernetes' \
         service names and the JobManagers' configured addresses are always accepted.";
    WEB_ALLOWED_ORIGINS: Vec<String> = "web.access-control-allow-origin", "",
        "Origins of other sites whose pages may use the REST API, such as `https://grafana.example.com`. With `*`, \
         every page that a user visits may.";
    SQL_GATEWAY_SESSION_IDLE_TIMEOUT: Duration = "sql-gateway.session.idle-timeout", "10 min",
        "A session of the SQL gateway is closed after this long without a request. With 0, it stays open.";
    SQL_GATEWAY_SESSIONS_MAX: u32 = "sql-gateway.session.max-num", "100",
        "Maximum number of open SQL gateway sessions in the cluster. Clients with the role viewer can open a session \
         only while less than half of this limit is in use.";
    SQL_GATEWAY_QUERY_IDLE_TIMEOUT: Duration = "sql-gateway.query.idle-timeout", "2 min",
        "A `SELECT` of the SQL gateway is cancelled if its result is not read for this long. With 0, it lasts as long \
         as its session.";
    SQL_GATEWAY_QUERY_SLOT_TIMEOUT: Duration = "sql-gateway.query.slot-timeout", "15 s",
        "A `SELECT` of the SQL gateway fails if it gets no slots within this time.";
    SQL_GATEWAY_PLANNER_MEMORY_MAX: ByteSize = "sql-gateway.planner.memory.max", "384 mb",
        "The SQL gateway refuses a statement whose planning takes more memory. The leader plans two at a time.";
    SQL_GATEWAY_QUERIES_MAX: u32 = "sql-gateway.query.max-num", "16",
        "Maximum number of SQL gateway `SELECT` statements that run in the cluster at a time. Further ones are \
         refused.";
    WEB_SUBMIT_ENABLE: bool = "web.submit.enable", "true",
        "If false, REST refuses to upload and run job executables, and the SQL gateway accepts only statements such \
         as `SHOW` and `DESCRIBE`. `perennial run` may always submit jobs.";
    WEB_CANCEL_ENABLE: bool = "web.cancel.enable", "true",
        "If false, jobs cannot be cancelled from the web UIs. Other clients can still cancel them.";
    WEB_CHECKPOINTS_HISTORY: u32 = "web.checkpoints.history", "10",
        "Number of recent checkpoints in a job's checkpoint history.";
    WEB_EXCEPTION_HISTORY_SIZE: NonZeroU32 = "web.exception-history-size", "16",
        "Number of recent failures in a job's exception history. The history is also limited to 2 MB.";
    REST_MAX_CONTENT_LENGTH: ByteSize = "rest.server.max-content-length", "256 mb",
        "Maximum size of a job executable that can be uploaded, the job's attached files included.";
    CLIENT_TIMEOUT: Duration = "client.timeout", "60 s",
        "Time that a client waits for a response. During an upload, any progress resets it.";
    CLIENT_TOKEN_FILE: Option<String> = "client.token-file", "",
        "File whose first line is the token that clients send. The environment variable `PERENNIAL_TOKEN` overrides \
         it.";
    CLIENT_ENDPOINTS: Vec<String> = "client.endpoints", "",
        "JobManagers that a client tries, as host:port of their REST ports, or as http://host/path of a reverse \
         proxy. By default, `rest.port` at `rest.address`, else at `jobmanager.rpc.address`.";

    // --- history server
    HISTORYSERVER_ARCHIVE_DIRS: Vec<String> = "historyserver.archive.fs.dir", "",
        "Directories or URIs with the archives that a history server shows: the `jobmanager.archive.fs.dir` of each \
         cluster.";
    HISTORYSERVER_REFRESH_INTERVAL: Duration = "historyserver.archive.fs.refresh-interval", "10 s",
        "How often a history server looks for new archives.";
    HISTORYSERVER_WEB_ADDRESS: Option<String> = "historyserver.web.address", "",
        "Address that a history server listens on, or `*` for all interfaces. By default, all interfaces if it \
         requires tokens, else loopback.";
    HISTORYSERVER_WEB_PORT: u16 = "historyserver.web.port", "8082",
        "Port of a history server; 0 picks a free port.";

    // --- security
    SSL_DIR: Option<String> = "security.ssl.dir", "",
        "Directory with `ca.crt`, `tls.crt` and `tls.key`, as `perennial tls init` makes it. If it is set, all \
         processes use TLS with each other, and REST uses TLS with clients.";
    SSL_INTERNAL_ENABLED: Option<bool> = "security.ssl.internal.enabled", "",
        "If true, JobManagers, TaskManagers and job processes use mutual TLS (mTLS). By default, true if \
         `security.ssl.dir` is set.";
    SSL_INTERNAL_KEYSTORE: Option<String> = "security.ssl.internal.keystore", "",
        "PEM file with the certificate and the key of the cluster's processes. By default, `tls.crt` and `tls.key` \
         in `security.ssl.dir`.";
    SSL_INTERNAL_TRUSTSTORE: Option<String> = "security.ssl.internal.truststore", "",
        "PEM file with the certificate authority of the cluster: whoever has a certificate from it is a process of \
         the cluster. By default, `ca.crt` in `security.ssl.dir`.";
    SSL_REST_ENABLED: Option<bool> = "security.ssl.rest.enabled", "",
        "If true, the REST port serves https, and clients use https. By default, true if `security.ssl.dir` is set.";
    SSL_REST_KEYSTORE: Option<String> = "security.ssl.rest.keystore", "",
        "File with the certificate and the key of the REST port, in PEM or PKCS#12. By default, `tls.crt` and \
         `tls.key` in `security.ssl.dir`.";
    SSL_REST_KEYSTORE_PASSWORD: Option<String> = "security.ssl.rest.keystore-password", "",
        "Password of `security.ssl.rest.keystore`, if that file is PKCS#12.";
    SSL_REST_TRUSTSTORE: Option<String> = "security.ssl.rest.truststore", "",
        "File with the certificate authorities that clients accept for the REST port, in PEM or PKCS#12. By \
         default, `ca.crt` in `security.ssl.dir`, else the authorities of the system.";
    SSL_REST_TRUSTSTORE_PASSWORD: Option<String> = "security.ssl.rest.truststore-password", "",
        "Password of `security.ssl.rest.truststore`, if that file is PKCS#12.";
    SSL_REST_AUTHENTICATION: bool = "security.ssl.rest.authentication-enabled", "false",
        "If true, clients of REST need a certificate from an authority in `security.ssl.rest.truststore`. They \
         present the certificate in their own `security.ssl.rest.keystore`.";
    TOKENS_FILE: Option<String> = "security.tokens.file", "",
        "File with the tokens that the REST port and the history server accept, as `perennial token create` writes \
         it. If unset, every client may do everything.";
    TRUSTED_NETWORK: bool = "security.trusted-network", "false",
        "If true, a JobManager with tokens starts although its RPC port has no TLS and is not on loopback. That port \
         accepts jobs without a token, so only the cluster's processes must be able to reach it.";
    TASKMANAGER_DATA_SSL_ENABLED: bool = "taskmanager.data.ssl.enabled", "true",
        "If true, records sent between TaskManagers are encrypted too when the cluster uses TLS.";

    // --- logs
    LOG_LEVEL: String = "log.level", "info",
        "Lowest level that is logged, such as `info`, or a filter such as `info,perennial_meta=debug`.";
    LOG_FORMAT: String = "log.format", "text",
        "Format of log lines: `text` or `json`.";
    ENV_LOG_DIR: Option<String> = "env.log.dir", "",
        "Directory for the log files of JobManagers and TaskManagers. By default, `log` below `process.working-dir`.";
    ENV_LOG_MAX: u32 = "env.log.max", "10",
        "Number of older log files that are kept besides the current one. Each has up to 10 mb.";
    ENV_PID_DIR: String = "env.pid.dir", "/tmp",
        "Directory in which `jobmanager.sh start` and similar scripts keep their PID files.";
    LOG_STDERR: bool = "log.stderr", "true",
        "If true, log lines go to standard error as well as to the log files.";
}

/// Every option, in order of key.
pub fn all() -> impl Iterator<Item = &'static AnyOption> {
    let mut sorted: Vec<&'static AnyOption> = ALL.iter().collect();
    sorted.sort_by_key(|option| option.key);
    sorted.into_iter()
}

/// The option with this key.
pub fn find(key: &str) -> Option<&'static AnyOption> {
    ALL.iter().find(|option| option.key == key)
}

/// The known key that looks most like `key`, when one looks like it at all.
pub fn nearest(key: &str) -> Option<&'static str> {
    ALL.iter()
        .map(|option| (strsim::jaro_winkler(option.key, key), option.key))
        .filter(|(likeness, _)| *likeness > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, key)| key)
}
