# What to be told of. docs/metrics.md#alerts says what to do then.
groups:
  - name: perennial
    rules:
      - alert: NoLeader
        # A leader keeps its role without a majority, but does not serve.
        expr: (sum(perennial_raft_serving) or vector(0)) < 1
        for: 30s
        annotations:
          summary: No JobManager leads.
      # The leader reports the verdict of `perennial status`.
      - alert: ClusterIsUnhealthy
        expr: max(perennial_health{verdict!="healthy"}) == 1
        for: 5m
        annotations:
          summary: The cluster has been degraded or unavailable for 5 minutes. `perennial status` says why.
      - alert: JobManagerIsUnhealthy
        expr: min by (member) (perennial_member_healthy) == 0
        for: 5m
        annotations:
          summary: The JobManager {{ $labels.member }} has been unreachable or behind for 5 minutes.
      # JobHasEnded covers failed jobs.
      - alert: ClusterHasWarning
        expr: max by (kind) (perennial_health_reasons{severity="warning", kind!="job-failed"}) > 0
        for: 15m
        annotations:
          summary: The cluster has had the warning {{ $labels.kind }} for 15 minutes. `perennial status` has the details.
      - alert: BackupsFail
        expr: max(perennial_health_reasons{kind="backup"}) > 0
        for: 5m
        annotations:
          summary: Scheduled backups keep failing or do not complete. `perennial status` has the error.
      - alert: TargetIsNotReached
        expr: max by (kind, deployment) (perennial_actual{kind=~"running-jobs|taskmanagers"} < perennial_desired) >= 0
        for: 10m
        annotations:
          summary: There have been too few {{ $labels.kind }} {{ $labels.deployment }} for 10 minutes.
      - alert: JobIsDown
        expr: max by (job_name) (flink_jobmanager_job_downtime) > 60e3
        annotations:
          summary: The job {{ $labels.job_name }} has not run for a minute.
      # A job that has ended has no metrics, so no other rule tells of one that has failed for good.
      - alert: JobHasEnded
        expr: >
          max by (job_name) (max_over_time(flink_jobmanager_job_uptime[15m]))
          unless max by (job_name) (flink_jobmanager_job_uptime)
          and on () (perennial_raft_serving == 1)
        for: 2m
        annotations:
          summary: The job {{ $labels.job_name }} has ended, and no other of its name has followed.
      - alert: JobRestarts
        expr: sum by (job_name) (increase(flink_jobmanager_job_numRestarts[10m])) > 2
        annotations:
          summary: The job {{ $labels.job_name }} restarts again and again.
      - alert: NoCheckpoint
        expr: time() - max by (job_name) (flink_jobmanager_job_lastCheckpointCompletedTimestamp > 0) / 1000 > 900
        annotations:
          summary: The job {{ $labels.job_name }} has completed no checkpoint for 15 minutes.
      # NoCheckpoint needs a first one.
      - alert: CheckpointsFail
        expr: sum by (job_name) (increase(flink_jobmanager_job_numberOfFailedCheckpoints[30m])) > 2
        annotations:
          summary: Checkpoints of the job {{ $labels.job_name }} fail again and again.
      - alert: CopiesAreMissing
        expr: max(perennial_stored_files_short) > 0
        for: 10m
        annotations:
          summary: Files of checkpoints have had too few copies for 10 minutes. The loss of another JobManager may take state with it.
      - alert: LagGrows
        expr: sum by (job_name) (deriv(flink_taskmanager_job_task_operator_pendingRecords[10m])) > 0
        for: 30m
        annotations:
          summary: The job {{ $labels.job_name }} reads from Kafka more slowly than others write.
      - alert: EventTimeIsLate
        expr: time() - min by (job_name, task_name) (flink_taskmanager_job_task_currentInputWatermark > 0 < 9e18) / 1000 > 900
        for: 5m
        annotations:
          summary: The event time of {{ $labels.task_name }} in the job {{ $labels.job_name }} is 15 minutes behind the clock.
      - alert: RecordsAreLate
        expr: >
          sum by (job_name, operator_name) (rate(flink_taskmanager_job_task_operator_numLateRecordsDropped[10m]))
          > 0.05 * sum by (job_name, operator_name) (rate(flink_taskmanager_job_task_operator_numRecordsIn[10m]))
        for: 5m
        annotations:
          summary: The operator {{ $labels.operator_name }} of the job {{ $labels.job_name }} drops over 5 % of its records as late.
      - alert: RecordsAreUnreadable
        expr: >
          sum by (job_name, operator_name) (rate(flink_taskmanager_job_task_operator_numRecordsInErrors[10m]))
          > 0.05 * sum by (job_name, operator_name) (rate(flink_taskmanager_job_task_operator_numRecordsIn[10m]))
        for: 5m
        annotations:
          summary: The operator {{ $labels.operator_name }} of the job {{ $labels.job_name }} skips over one record for each 20 that it reads.
      - alert: RecordsAreSkippedBySink
        expr: sum by (job_name) (increase(flink_taskmanager_job_task_operator_numRecordsSendErrors[10m])) > 0
        annotations:
          summary: A sink of the job {{ $labels.job_name }} skips records that its server refuses.
      - alert: RecordsAreRejected
        expr: sum by (job_name) (increase(flink_taskmanager_job_task_operator_numRejectedRows[10m])) > 0
        annotations:
          summary: The job {{ $labels.job_name }} has written rows to its rejects table.
      # The counter may appear with its first record, which `increase` would miss.
      - alert: TimestampsAreInTheFuture
        expr: >
          sum by (job_name) (flink_taskmanager_job_task_operator_numFutureTimestamps > 0
          unless flink_taskmanager_job_task_operator_numFutureTimestamps == flink_taskmanager_job_task_operator_numFutureTimestamps offset 10m)
        annotations:
          summary: The job {{ $labels.job_name }} has read timestamps that are too far in the future to advance the watermark.
      - alert: ReplicationSlotRetainsLog
        expr: max by (job_name) (flink_taskmanager_job_task_operator_retainedWalBytes) > 10 * 2^30
        for: 10m
        annotations:
          summary: The replication slot of the job {{ $labels.job_name }} retains over 10 GiB on the disk of PostgreSQL.
      - alert: TransactionWaits
        expr: max by (job_name) (flink_taskmanager_job_task_operator_oldestTransactionAge) > 450e3
        annotations:
          summary: The job {{ $labels.job_name }} has a transaction in Kafka that waits for its commit, and is aborted soon.
      - alert: MemoryIsShort
        expr: flink_taskmanager_Status_JVM_Memory_Heap_Used / flink_taskmanager_Status_JVM_Memory_Heap_Max > 0.9
        for: 5m
        annotations:
          summary: The TaskManager {{ $labels.tm_id }} uses more than 90 % of its memory.
