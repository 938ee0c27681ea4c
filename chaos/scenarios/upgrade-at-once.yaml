about: All processes of a release are killed, and the current version starts on their directories; one old member returns and leads
cluster: {released: true, slots: 4}
load: {files: checkpoint}
steps:
  - sh perennial job get -o json $FILES_JOB >before
  - kill all
  - use today
  - start jm-1,jm-2,machines
  - wait 5 checkpoints
  # Checkpoints must not move into the cluster while a member of a release without that store may return.
  - sh perennial job get -o json $FILES_JOB >kept && { grep -q cluster:/ before || ! grep cluster:/ kept; }
  - use released
  - heal
  - until perennial raft transfer-leader jm-3
  - wait 5 checkpoints
  - use today
  - stop jm-3 for 0s
  - heal
  - until perennial job get -o json $FILES_JOB | grep cluster:/
expect: {restarts: 1}
