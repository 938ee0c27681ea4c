# Every option with its default. Uncomment what you change; the environment and -D override this file.
# Generated: UPDATE_DOCS=1 cargo test -p perennial-types --test sample_config

# JobManagers that a client tries, as host:port of their REST ports, or as http://host/path of a reverse proxy. By
# default, `rest.port` at `rest.address`, else at `jobmanager.rpc.address`.
# Takes a list such as `a,b,c`.
# client.endpoints: ~

# Time that a client waits for a response. During an upload, any progress resets it.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# client.timeout: 60 s

# File whose first line is the token that clients send. The environment variable `PERENNIAL_TOKEN` overrides it.
# Takes a string.
# client.token-file: ~

# Directory for the log files of JobManagers and TaskManagers. By default, `log` below `process.working-dir`.
# Takes a string.
# env.log.dir: ~

# Number of older log files that are kept besides the current one. Each has up to 10 mb.
# Takes a whole number.
# env.log.max: 10

# Directory in which `jobmanager.sh start` and similar scripts keep their PID files.
# Takes a string.
# env.pid.dir: /tmp

# Maximum time that a record waits in a batch that is not full. 0 sends every batch at once.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# execution.buffer-timeout.interval: 5 ms

# If true, a task whose input has ended stays until a checkpoint contains all its work. If false, its sinks commit at
# once what they wrote since the last checkpoint, and may write it again if another task fails.
# Takes `true` or `false`.
# execution.checkpointing.checkpoints-after-tasks-finish: true

# Directory or URI for the checkpoints of all jobs, accessible to all JobManagers and TaskManagers. By default,
# checkpoints are stored in the cluster, on a majority of the JobManagers.
# Takes a string.
# execution.checkpointing.dir: ~

# Which jobs retain their newest checkpoints when they end. `DELETE_ON_CANCELLATION`: jobs that failed.
# `RETAIN_ON_CANCELLATION`: jobs that failed or were cancelled. `NO_EXTERNALIZED_CHECKPOINTS`: none. The user owns these
# checkpoints, and Perennial does not delete them. A job that cannot start, or that ends with uncommitted output, always
# retains them.
# Takes `NO_EXTERNALIZED_CHECKPOINTS`, `DELETE_ON_CANCELLATION` or `RETAIN_ON_CANCELLATION`.
# execution.checkpointing.externalized-checkpoint-retention: DELETE_ON_CANCELLATION

# If true, a checkpoint writes only the keyed state that has changed since the previous checkpoint. If false, it writes
# all of it. The default is true if `execution.checkpointing.dir` is not set.
# Takes `true` or `false`.
# execution.checkpointing.incremental: false

# Time from the start of one checkpoint of a job to the start of the next. The default is 10 s on a cluster and in SQL.
# A local Rust job has that default only if it is unbounded and has a transactional sink. 0 disables checkpoints.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# execution.checkpointing.interval: ~

# Number of checkpoints of a job that may be in progress at the same time.
# Takes a whole number, at least 1.
# execution.checkpointing.max-concurrent-checkpoints: 1

# Minimum time between the end of a checkpoint and the start of the next.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# execution.checkpointing.min-pause: 0 ms

# Guarantee for state that is restored. `EXACTLY_ONCE`: each record takes effect once; at a checkpoint, tasks wait for
# the barriers of all their inputs. `AT_LEAST_ONCE`: tasks never wait, but some records may take effect twice.
# Takes `EXACTLY_ONCE` or `AT_LEAST_ONCE`.
# execution.checkpointing.mode: EXACTLY_ONCE

# Number of completed checkpoints to retain for each job.
# Takes a whole number, at least 1.
# execution.checkpointing.num-retained: 1

# Default directory or URI for savepoints, accessible to all JobManagers and TaskManagers. If unset, a job that stores
# its checkpoints in the cluster stores its savepoints there too.
# Takes a string.
# execution.checkpointing.savepoint-dir: ~

# Time after which a checkpoint in progress is aborted.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# execution.checkpointing.timeout: 10 min

# Number of checkpoints that may fail in a row; one more causes a job failure. A checkpoint fails if a task cannot write
# it, if it takes too long, or if its metadata cannot be written.
# Takes a whole number.
# execution.checkpointing.tolerable-failed-checkpoints: 0

# If false, the JobManager of `standalone-job` keeps running after its job has ended, and shows the result.
# Takes `true` or `false`.
# execution.shutdown-on-application-finish: true

# How at-least-once sinks are stopped when their task has been replaced. `auto`: sinks that write by key are fenced by
# the database, or else need a lease from the leader. `lease`: all need a lease, and so wait while the JobManagers have
# no quorum. `best-effort`: none needs a lease, and late writes can overwrite newer rows. Set it per job: jobs built
# with 0.1.4 refuse it.
# Takes `auto`, `lease` or `best-effort`.
# execution.sink.fencing: auto

# Applies when a job is restored from a savepoint or checkpoint and the data in its sinks' target systems has changed
# since, or the job would drop or skip the uncommitted output of an earlier one. If true, the job continues although its
# output will have missing records or duplicates, and logs what is affected. If false, the job fails before it writes
# anything.
# Takes `true` or `false`.
# execution.state-recovery.accept-inexact-output: false

# Owner of the files that a job starts from, as with `--claimMode`. `NO_CLAIM`: the user. `CLAIM`: the job, which
# deletes the files when it no longer needs them.
# Takes `NO_CLAIM` or `CLAIM`.
# execution.state-recovery.claim-mode: NO_CLAIM

# If true, state of operators that the job does not have is skipped, as with `--allowNonRestoredState`. If false, a job
# does not start from such state.
# Takes `true` or `false`.
# execution.state-recovery.ignore-unclaimed-state: false

# Directory of the savepoint or retained checkpoint that a job starts from if it is submitted without `--fromSavepoint`.
# Takes a string.
# execution.state-recovery.path: ~

# Time after which an executor (a job's process on a TaskManager) stops itself if it reaches neither a TaskManager nor a
# JobManager.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# executor.orphan-timeout: 10 min

# Timeout for a new executor (a job's process on a TaskManager) to start accepting commands.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# executor.start-timeout: 30 s

# Interval between heartbeats of TaskManagers and JobManagers.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# heartbeat.interval: 1 s

# Time without a heartbeat after which a process is considered lost.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# heartbeat.timeout: 5 s

# Directories or URIs with the archives that a history server shows: the `jobmanager.archive.fs.dir` of each cluster.
# Takes a list such as `a,b,c`.
# historyserver.archive.fs.dir: ~

# How often a history server looks for new archives.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# historyserver.archive.fs.refresh-interval: 10 s

# Address that a history server listens on, or `*` for all interfaces. By default, all interfaces if it requires tokens,
# else loopback.
# Takes a string.
# historyserver.web.address: ~

# Port of a history server; 0 picks a free port.
# Takes a port, 0 to 65535.
# historyserver.web.port: 8082

# Directory for temporary files.
# Takes a string.
# io.tmp.dirs: /tmp

# Time in which the job should process the backlog of its sources. 0 adds no capacity for a backlog.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# job.autoscaler.catch-up.duration: 5 min

# If true, the leader adjusts the job's parallelism to its load.
# Takes `true` or `false`.
# job.autoscaler.enabled: false

# Time over which the autoscaler averages rates and busy time; at least 3 s.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# job.autoscaler.metrics.window: 1 min

# Time for which the utilization must stay low before the job is scaled down.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# job.autoscaler.scale-down.interval: 10 min

# Largest fraction of a vertex's subtasks that one scale-down removes.
# Takes a number such as `1.5`, not negative.
# job.autoscaler.scale-down.max-factor: 0.6

# Maximum capacity that one scale-up adds to a vertex, as a multiple of its current capacity.
# Takes a number such as `1.5`, not negative.
# job.autoscaler.scale-up.max-factor: 3

# If true, a scale-up that gains too little capacity blocks the next scale-up for an hour.
# Takes `true` or `false`.
# job.autoscaler.scaling.effectiveness.detection.enabled: true

# A scale-up counts as ineffective if it achieves less than this fraction of the expected gain in capacity.
# Takes a number such as `1.5`, not negative.
# job.autoscaler.scaling.effectiveness.threshold: 0.1

# If false, the autoscaler only shows its recommendations.
# Takes `true` or `false`.
# job.autoscaler.scaling.enabled: true

# Time after a start, restart or rescale in which the autoscaler ignores the job's metrics.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# job.autoscaler.stabilization.interval: 30 s

# How far the utilization may differ from its target without a rescale.
# Takes a number such as `1.5`, not negative.
# job.autoscaler.target.utilization.boundary: 0.3

# Utilization above which the job is scaled up; at most 0.95. By default, the target utilization plus the utilization
# boundary.
# Takes a number such as `1.5`, not negative.
# job.autoscaler.utilization.max: ~

# Utilization below which the job is scaled down. By default, the target utilization minus the utilization boundary.
# Takes a number such as `1.5`, not negative.
# job.autoscaler.utilization.min: ~

# Fraction of the time that the busiest subtask should be busy after a rescale, from 0.01 to 0.95.
# Takes a number such as `1.5`, not negative.
# job.autoscaler.utilization.target: 0.7

# Parallelism above which the autoscaler does not scale a vertex up.
# Takes a whole number, at least 1.
# job.autoscaler.vertex.max-parallelism: 200

# Parallelism below which the autoscaler does not scale a vertex down.
# Takes a whole number, at least 1.
# job.autoscaler.vertex.min-parallelism: 1

# Directory or URI for archives of ended jobs, which a history server shows. The leader writes an archive when a job
# ends. Without this option it writes none.
# Takes a string.
# jobmanager.archive.fs.dir: ~

# Shared directory or `s3://` URI to which the leader writes scheduled backups. Without this option it writes none.
# Takes a string.
# jobmanager.backup.dir: ~

# If true, the JobManager only checks that the jobs of a restored backup could resume. It runs no jobs, starts no
# TaskManagers, and writes no backups or archives.
# Takes `true` or `false`.
# jobmanager.backup.drill: false

# Time from the start of one scheduled backup to the start of the next. 0 disables the schedule.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# jobmanager.backup.interval: 1 h

# Number of backups to retain. Older ones are deleted after each successful backup.
# Takes a whole number, at least 1.
# jobmanager.backup.num-retained: 3

# Backup that a JobManager restores at startup if its data directory has no metadata: either a backup directory (its
# newest backup is used) or a `backup-N.manifest` file in it. Remove the option once the cluster runs.
# Takes a string.
# jobmanager.backup.restore-from: ~

# Address that the JobManager's RPC port listens on, or `*` for all interfaces. By default, all interfaces if the
# processes use TLS with each other, else loopback.
# Takes a string.
# jobmanager.bind-host: ~

# Directory where a JobManager keeps the job executables and the files of checkpoints that the cluster stores itself. By
# default `blobs` below `jobmanager.data-dir`. On a disk of its own, large checkpoints do not compete with the metadata
# log.
# Takes a string.
# jobmanager.blobs.dir: ~

# Free space that a JobManager leaves on the disk of `jobmanager.blobs.dir`. With less it accepts no files: they go to
# the other JobManagers. By default 1 gb, or 5 % of a disk of less than 20 gb.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# jobmanager.blobs.min-free-space: ~

# Directory of the cluster's metadata (the Raft log and its state). By default, `jobmanager-PORT` below
# `process.working-dir` or `io.tmp.dirs` if one of them is set, else below `$XDG_STATE_HOME/perennial`
# (`~/.local/state/perennial`, or `/var/lib/perennial` for root). Metadata that is already in `/tmp/perennial` stays in
# use.
# Takes a string.
# jobmanager.data-dir: ~

# Free space that a JobManager needs on the disk of its data directory. With less, it accepts no new jobs and job
# executables, and transfers its leadership. 0 allows it to fill the disk.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# jobmanager.data-dir.min-free-space: 64 mb

# If true, a deployment retains only the last checkpoint that a stateless upgrade or a restored savepoint has replaced,
# and deletes the one before it. If false, it retains all of them.
# Takes `true` or `false`.
# jobmanager.deployments.prune-checkpoints: false

# Timeout for a job's program to build its JobGraph.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# jobmanager.plan-timeout: 10 s

# Maximum time without a heartbeat before a JobManager starts a leader election.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# jobmanager.raft.election-timeout.max: 300 ms

# Minimum time without a heartbeat before a JobManager starts a leader election. Must be more than twice
# `jobmanager.raft.heartbeat-interval`.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# jobmanager.raft.election-timeout.min: 150 ms

# Interval between the leader's heartbeats to the other JobManagers.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# jobmanager.raft.heartbeat-interval: 50 ms

# If true, this JobManager never bootstraps a group. It waits until `perennial member add` adds it to the group of
# `jobmanager.raft.peers`. A JobManager that is not in that list always waits to be added.
# Takes `true` or `false`.
# jobmanager.raft.join: false

# Number of Raft log entries to keep after a snapshot, so that a lagging JobManager can catch up from the log. Fewer are
# kept when they take many megabytes.
# Takes a whole number.
# jobmanager.raft.log-entries-kept: 50000

# JobManagers that bootstrap the Raft group, each as name=host:port or host:port. Leave it empty for a single
# JobManager. A JobManager that joins later contacts these addresses.
# Takes a list such as `a,b,c`.
# jobmanager.raft.peers: ~

# Number of log entries after which the metadata store writes a snapshot.
# Takes a whole number.
# jobmanager.raft.snapshot-entries: 10000

# Name of this JobManager in its Raft group. By default, the name of the `jobmanager.raft.peers` entry with this
# process's address.
# Takes a string.
# jobmanager.resource-id: ~

# Host name or address that this JobManager advertises to other processes.
# Takes a string.
# jobmanager.rpc.address: localhost

# Port that this JobManager listens on, if NAT maps it to another port. By default, `jobmanager.rpc.port`.
# Takes a port, 0 to 65535.
# jobmanager.rpc.bind-port: ~

# Port at which JobManagers and TaskManagers reach this JobManager; 0 picks a free port. If it is not set, a JobManager
# on localhost takes the port of its own entry in `jobmanager.raft.peers`.
# Takes a port, 0 to 65535.
# jobmanager.rpc.port: 6123

# Time that an ended job stays listed.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# jobstore.expiration-time: 3600 s

# Number of ended jobs that stay listed.
# Takes a whole number.
# jobstore.max-capacity: 100

# Format of log lines: `text` or `json`.
# Takes a string.
# log.format: text

# Lowest level that is logged, such as `info`, or a filter such as `info,perennial_meta=debug`.
# Takes a string.
# log.level: info

# If true, log lines go to standard error as well as to the log files.
# Takes `true` or `false`.
# log.stderr: true

# Class name of Flink's Prometheus reporter factory. If it is set, metrics are served on port 9249, unless
# `metrics.reporter.prom.port` names another.
# Takes a string.
# metrics.reporter.prom.factory.class: ~

# Port on which a process serves its metrics to Prometheus. Given a range or list, the first free port is used. Without
# it and without `metrics.reporter.prom.factory.class`, no port is opened.
# Takes a port or ports to choose from, such as `9249`, `9250-9260` or `9249,9300-9310`.
# metrics.reporter.prom.port: ~

# Parallelism of operators that do not set their own.
# Takes a whole number, at least 1.
# parallelism.default: 1

# If true, an unbounded job may start although a running job writes the same rows to the same output.
# Takes `true` or `false`.
# pipeline.allow-duplicate: false

# How often watermarks are emitted. With 0, none are emitted before the end of the input.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# pipeline.auto-watermark-interval: 200 ms

# Whether all sources of a job are declared to end. The job sets this option itself.
# Takes `true` or `false`.
# pipeline.bounded: false

# Job executable and additional files for `standalone-job`. Ignored if `--jars` is given or the directory `usrlib`
# contains files.
# Takes a list such as `a,b,c`.
# pipeline.classpaths: ~

# Id of the job of `standalone-job`, unless `--job-id` is given.
# Takes 32 hexadecimal digits.
# pipeline.job-id: ~

# Number of key groups of operators that do not set their own, which is also their highest parallelism. -1 derives it
# from the parallelism.
# Takes a whole number, or -1 for unset.
# pipeline.max-parallelism: -1

# Name of the job in listings. By default, the name that the job's program gives it.
# Takes a string.
# pipeline.name: ~

# An `s3://…` address that the job accesses, such as its input. The job sets this option itself. TaskManagers then pass
# their `AWS_…` environment variables to the job's processes.
# Takes a string.
# pipeline.object-store: ~

# If true, operators run in one task where the rules for chaining allow it. If false, each operator is a task of its
# own.
# Takes `true` or `false`.
# pipeline.operator-chaining.enabled: true

# Whether the job rebuilds a materialized table: its first checkpoint waits until it has read its existing input. The
# leader sets this option.
# Takes `true` or `false`.
# pipeline.sql.backfill: false

# How much longer that checkpoint waits, so that inputs without new rows become idle and windows fire. The job sets this
# option itself.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# pipeline.sql.backfill-delay: 0 ms

# Whether that job may erase rows of other writers. The leader sets this option for `REBUILD FORCE`.
# Takes `true` or `false`.
# pipeline.sql.backfill-forced: false

# Whether all sources of a SQL job end. The job sets this option itself.
# Takes `true` or `false`.
# pipeline.sql.bounded: false

# JSON array of the catalog's connections that a SQL job uses. It is set at submission, so that `ALTER CONNECTION` can
# list the job.
# Takes a string.
# pipeline.sql.connections: ~

# The current time of a SQL job in batch mode, in milliseconds since 1970. Unless it is given, the job sets it when it
# is planned.
# Takes a whole number.
# pipeline.sql.query-time: ~

# Statements of a SQL job without their passwords, for the web UI. The job sets this option itself.
# Takes a string.
# pipeline.sql.script: ~

# JSON array of the values for `${secret:1}`, `${secret:2}` and so on in the script of a SQL job. `perennial sql` sets
# it, so that passwords are not among the job's arguments.
# Takes a string.
# pipeline.sql.secrets: ~

# Applies to watermark alignment of a source that cannot pause single splits. If true, whole subtasks are paused
# instead. If false, the job fails when a split has to pause. The Kafka source can pause single partitions.
# Takes `true` or `false`.
# pipeline.watermark-alignment.allow-unaligned-source-splits: false

# How far a timestamp may be ahead of the clock and still advance the watermark. Later records are processed, and
# counted in `numFutureTimestamps`. With 0, there is no limit.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# pipeline.watermark.max-future-skew: 1 d

# Directory for the files that a process keeps. By default, a directory below `io.tmp.dirs`, except for
# `jobmanager.data-dir`.
# Takes a string.
# process.working-dir: ~

# Interval at which TaskManagers test whether they reach each other, for the health verdict. 0 turns this off.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# resourcemanager.link-probe-interval: 2 s

# Shell command that the leader runs to start and stop TaskManagers. It is read only from the JobManager's own
# configuration.
# Takes a string.
# resourcemanager.provider.command: ~

# Time after which `resourcemanager.provider.command` is killed and counts as failed.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# resourcemanager.provider.command-timeout: 1 min

# Kubernetes Deployment of TaskManagers, in the JobManager's namespace, that the leader scales. Without this option or
# `resourcemanager.provider.command`, you start TaskManagers yourself.
# Takes a string.
# resourcemanager.provider.kubernetes-deployment: ~

# If a majority of JobManagers hear nothing from a TaskManager for this long, jobs whose last checkpoint is younger than
# heartbeat.timeout move their tasks from that TaskManager to free slots. By default 8 % of heartbeat.timeout, and at
# least 400 ms. 0 turns this off.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# resourcemanager.suspicion-timeout: ~

# Time after which the leader releases an idle TaskManager. Applies only if a `resourcemanager.provider.…` option lets
# the leader start TaskManagers.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# resourcemanager.taskmanager-timeout: 30 s

# Host name or address at which clients reach the REST port. By default, `jobmanager.rpc.address`.
# Takes a string.
# rest.address: ~

# Further host names under which the REST port and the history server answer, such as that of a proxy. `*.example.com`
# matches all subdomains, and `*` every name. IP addresses, names without a dot, Kubernetes' service names and the
# JobManagers' configured addresses are always accepted.
# Takes a list such as `a,b,c`.
# rest.allowed-hosts: ~

# Address that the REST port and the port for Prometheus listen on, or `*` for all interfaces. By default loopback, but
# a REST port that requires tokens or client certificates listens on all interfaces.
# Takes a string.
# rest.bind-address: ~

# Port that a JobManager listens on for REST and clients. Given a range or list, the first free port is used. By
# default, `rest.port`.
# Takes a port or ports to choose from, such as `9249`, `9250-9260` or `9249,9300-9310`.
# rest.bind-port: ~

# Port for REST and for clients such as `perennial run`; 0 picks a free port.
# Takes a port, 0 to 65535.
# rest.port: 8081

# Maximum size of a job executable that can be uploaded, the job's attached files included.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# rest.server.max-content-length: 256 mb

# Restarts in a row that failed tasks may cause on a cluster; one more failure fails the job. A checkpoint in which a
# source has advanced, 1 s or more after a restart, resets the count. Lost processes and machines do not count. The
# default is 5 for a bounded SQL job without a checkpoint interval and without `restart-strategy` options. For such a
# Rust job, bounded or not, it is 5 with a transactional sink, and else 0. Deployments and other jobs have no limit.
# Takes a whole number.
# restart-strategy.attempts-without-progress: ~

# Consecutive failures allowed with `exponential-delay`; one more fails the job.
# Takes a whole number.
# restart-strategy.exponential-delay.attempts-before-reset-backoff: 2147483647

# Factor by which each delay of `exponential-delay` is longer than the previous one.
# Takes a number such as `1.5`, not negative.
# restart-strategy.exponential-delay.backoff-multiplier: 1.5

# Initial delay before a restart with `exponential-delay`.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# restart-strategy.exponential-delay.initial-backoff: 1 s

# Fraction by which each delay of `exponential-delay` varies at random, so that jobs do not all restart at the same
# time.
# Takes a number such as `1.5`, not negative.
# restart-strategy.exponential-delay.jitter-factor: 0.1

# Maximum delay before a restart with `exponential-delay`.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# restart-strategy.exponential-delay.max-backoff: 1 min

# Time without a failure after which `exponential-delay` starts again with its initial delay.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# restart-strategy.exponential-delay.reset-backoff-threshold: 1 h

# Delay before each restart with `failure-rate`.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# restart-strategy.failure-rate.delay: 1 s

# Interval in which `failure-rate` counts failures.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# restart-strategy.failure-rate.failure-rate-interval: 1 min

# Failures allowed within the interval of `failure-rate`; one more fails the job.
# Takes a whole number.
# restart-strategy.failure-rate.max-failures-per-interval: 1

# Restarts allowed with `fixed-delay`; the next failure fails the job.
# Takes a whole number.
# restart-strategy.fixed-delay.attempts: 1

# Delay before each restart with `fixed-delay`.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# restart-strategy.fixed-delay.delay: 1 s

# Decides if and when a job restarts after a failure. If unset, a job with checkpoints restarts as with
# `exponential-delay`, but usually at once if a process or machine was lost. Without checkpoints, a bounded job restarts
# only after such a loss, and an unbounded job never restarts.
# Takes `none`, `fixed-delay`, `failure-rate` or `exponential-delay`.
# restart-strategy.type: ~

# Access key id for S3. By default, the environment variables `AWS_…`, else the role of the machine or container.
# Takes a string.
# s3.access-key: ~

# Endpoint of an S3-compatible server, such as `http://minio:9000`. By default, Amazon's endpoint for the region. All
# `s3.…` options are set on processes, not on jobs.
# Takes a string.
# s3.endpoint: ~

# If true, requests name the bucket in the path instead of the host. Most servers other than Amazon's need it.
# Takes `true` or `false`.
# s3.path.style.access: false

# Region of the buckets. By default, the environment variable `AWS_REGION`, else us-east-1.
# Takes a string.
# s3.region: ~

# Secret access key for `s3.access-key`.
# Takes a string.
# s3.secret-key: ~

# Directory with `ca.crt`, `tls.crt` and `tls.key`, as `perennial tls init` makes it. If it is set, all processes use
# TLS with each other, and REST uses TLS with clients.
# Takes a string.
# security.ssl.dir: ~

# If true, JobManagers, TaskManagers and job processes use mutual TLS (mTLS). By default, true if `security.ssl.dir` is
# set.
# Takes `true` or `false`.
# security.ssl.internal.enabled: ~

# PEM file with the certificate and the key of the cluster's processes. By default, `tls.crt` and `tls.key` in
# `security.ssl.dir`.
# Takes a string.
# security.ssl.internal.keystore: ~

# PEM file with the certificate authority of the cluster: whoever has a certificate from it is a process of the cluster.
# By default, `ca.crt` in `security.ssl.dir`.
# Takes a string.
# security.ssl.internal.truststore: ~

# If true, clients of REST need a certificate from an authority in `security.ssl.rest.truststore`. They present the
# certificate in their own `security.ssl.rest.keystore`.
# Takes `true` or `false`.
# security.ssl.rest.authentication-enabled: false

# If true, the REST port serves https, and clients use https. By default, true if `security.ssl.dir` is set.
# Takes `true` or `false`.
# security.ssl.rest.enabled: ~

# File with the certificate and the key of the REST port, in PEM or PKCS#12. By default, `tls.crt` and `tls.key` in
# `security.ssl.dir`.
# Takes a string.
# security.ssl.rest.keystore: ~

# Password of `security.ssl.rest.keystore`, if that file is PKCS#12.
# Takes a string.
# security.ssl.rest.keystore-password: ~

# File with the certificate authorities that clients accept for the REST port, in PEM or PKCS#12. By default, `ca.crt`
# in `security.ssl.dir`, else the authorities of the system.
# Takes a string.
# security.ssl.rest.truststore: ~

# Password of `security.ssl.rest.truststore`, if that file is PKCS#12.
# Takes a string.
# security.ssl.rest.truststore-password: ~

# File with the tokens that the REST port and the history server accept, as `perennial token create` writes it. If
# unset, every client may do everything.
# Takes a string.
# security.tokens.file: ~

# If true, a JobManager with tokens starts although its RPC port has no TLS and is not on loopback. That port accepts
# jobs without a token, so only the cluster's processes must be able to reach it.
# Takes `true` or `false`.
# security.trusted-network: false

# Timeout for a job's slot requests. A timeout counts as a failure, and the restart strategy decides whether the job
# keeps waiting.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# slot.request.timeout: 5 min

# Maximum number of slots that the leader provisions. By default, there is no limit. Applies only if a
# `resourcemanager.provider.…` option lets the leader start TaskManagers.
# Takes a whole number.
# slotmanager.number-of-slots.max: ~

# Number of slots that the leader provisions even without jobs. Applies only if a `resourcemanager.provider.…` option
# lets the leader start TaskManagers.
# Takes a whole number.
# slotmanager.number-of-slots.min: 0

# The SQL gateway refuses a statement whose planning takes more memory. The leader plans two at a time.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# sql-gateway.planner.memory.max: 384 mb

# A `SELECT` of the SQL gateway is cancelled if its result is not read for this long. With 0, it lasts as long as its
# session.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# sql-gateway.query.idle-timeout: 2 min

# Maximum number of SQL gateway `SELECT` statements that run in the cluster at a time. Further ones are refused.
# Takes a whole number.
# sql-gateway.query.max-num: 16

# A `SELECT` of the SQL gateway fails if it gets no slots within this time.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# sql-gateway.query.slot-timeout: 15 s

# A session of the SQL gateway is closed after this long without a request. With 0, it stays open.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# sql-gateway.session.idle-timeout: 10 min

# Maximum number of open SQL gateway sessions in the cluster. Clients with the role viewer can open a session only while
# less than half of this limit is in use.
# Takes a whole number.
# sql-gateway.session.max-num: 100

# Timeout for a cancelled task to end. After it, the job's process on that TaskManager is killed, with all its tasks. 0
# disables the timeout. A job can override this value.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# task.cancellation.timeout: 3 min

# Total size of unused job executables that a TaskManager keeps. Above it, the oldest are removed.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# taskmanager.artifact-cache.max-size: 1 gb

# Address to which a TaskManager binds its health probe port and the data ports of its job processes, or `*` for all
# interfaces. By default loopback, but data ports with TLS listen on all interfaces.
# Takes a string.
# taskmanager.bind-host: ~

# First data port that a TaskManager's job processes listen on, if NAT maps it to another port. By default,
# `taskmanager.data.port`.
# Takes a port, 0 to 65535.
# taskmanager.data.bind-port: ~

# Data exchange port of a TaskManager's first job process; each further process takes the next free port. With 0, each
# process picks any free port.
# Takes a port, 0 to 65535.
# taskmanager.data.port: 0

# If true, records sent between TaskManagers are encrypted too when the cluster uses TLS.
# Takes `true` or `false`.
# taskmanager.data.ssl.enabled: true

# Host name or address at which other TaskManagers reach the job processes of this one. By default, the address of this
# machine that faces the JobManagers.
# Takes a string.
# taskmanager.host: ~

# JobManagers at which this TaskManager registers, as host:port. By default, `jobmanager.raft.peers`, else
# `jobmanager.rpc.address`.
# Takes a list such as `a,b,c`.
# taskmanager.jobmanagers: ~

# Memory for keyed state as a fraction of the TaskManager's total memory. 0 means the default.
# Takes a number such as `1.5`, not negative.
# taskmanager.memory.managed.fraction: 0.8

# Memory for keyed state, divided equally among the slots. State beyond it spills to the local disk. If unset or 0,
# `taskmanager.memory.managed.fraction` applies.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# taskmanager.memory.managed.size: ~

# Total memory of a TaskManager and its job processes. It sizes the memory for state and is not a hard limit. If the
# container or machine has less memory, that amount is used instead. 0 means unset.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# taskmanager.memory.process.size: ~

# Maximum size of a batch between tasks.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# taskmanager.memory.segment-size: 64 kb

# Number of batches that may be in flight on a channel between two tasks (its flow-control credit).
# Takes a whole number, at least 1.
# taskmanager.network.memory.buffers-per-channel: 8

# Number of slots that this TaskManager offers.
# Takes a whole number, at least 1.
# taskmanager.numberOfTaskSlots: 1

# Time that a new TaskManager waits for a JobManager to accept it. After it, the TaskManager exits.
# Takes a duration such as `100 ms`, `10 s`, `5 min`.
# taskmanager.registration.timeout: 5 min

# Name of this TaskManager. By default, it consists of the host and the process id, and stays the same after a restart
# only if `process.working-dir` is set.
# Takes a string.
# taskmanager.resource-id: ~

# Port that a TaskManager listens on for probes, if NAT maps it to another port. By default, `taskmanager.rpc.port`.
# Takes a port or ports to choose from, such as `9249`, `9250-9260` or `9249,9300-9310`.
# taskmanager.rpc.bind-port: ~

# Port for health probes of a TaskManager. Given a range or list, the first free port is used. `/readyz` succeeds while
# a JobManager has accepted the TaskManager. Without this option no port is opened.
# Takes a port or ports to choose from, such as `9249`, `9250-9260` or `9249,9300-9310`.
# taskmanager.rpc.port: ~

# Size at which the file with the output of a job's tasks is rolled. One older file is kept.
# Takes a size such as `32 kb`, `64 mb`, `1 g`.
# taskmanager.stdout.max-size: 16 mb

# Origins of other sites whose pages may use the REST API, such as `https://grafana.example.com`. With `*`, every page
# that a user visits may.
# Takes a list such as `a,b,c`.
# web.access-control-allow-origin: ~

# If false, jobs cannot be cancelled from the web UIs. Other clients can still cancel them.
# Takes `true` or `false`.
# web.cancel.enable: true

# Number of recent checkpoints in a job's checkpoint history.
# Takes a whole number.
# web.checkpoints.history: 10

# Number of recent failures in a job's exception history. The history is also limited to 2 MB.
# Takes a whole number, at least 1.
# web.exception-history-size: 16

# If false, REST refuses to upload and run job executables, and the SQL gateway accepts only statements such as `SHOW`
# and `DESCRIBE`. `perennial run` may always submit jobs.
# Takes `true` or `false`.
# web.submit.enable: true
