about: In a group of old and new JobManagers, each kind wins an election and sends the other a snapshot
cluster:
  released: true
  options: {jobmanager.raft.snapshot-entries: 50, jobmanager.raft.log-entries-kept: 1}
load: {rate: 2000, options: {execution.checkpointing.interval: 20ms}}
steps:
  # jm-1 returns upgraded, after the old leader has purged the entries that it lacks.
  - stop jm-1
  - wait 150 checkpoints
  - use today
  - heal
  - until grep -q 'snapshot installed' jm-1.log
  # Only the new member has the newest entries, so it wins with the vote of an old one.
  - &lead-jm-2 until (perennial raft transfer-leader jm-2 || true) 2>&1 | grep 'leads already'
  - use released
  - stop jm-3
  - wait 150 checkpoints
  - kill jm-2
  - start jm-3
  - wait leader except jm-3
  - until grep -q 'snapshot sent' jm-1.log
  - heal
  # The reverse: only an old member can win, and needs the vote of the new one.
  - *lead-jm-2
  - stop jm-1
  - wait 5 checkpoints
  - kill jm-2
  - use today
  - start jm-1
  - wait leader except jm-1
  - heal
  - stop jm-3 for 0s
  - heal
expect: {restarts: 0, elections: 2..}
