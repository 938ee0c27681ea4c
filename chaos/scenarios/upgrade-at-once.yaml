about: All processes of a release are killed, and the current version starts on their directories; one old member returns and leads
cluster: {released: true, slots: 4}
load: {files: checkpoint}
steps:
  - kill all
  - use today
  - start jm-1,jm-2,machines
  - wait 5 checkpoints
  - use released
  - heal
  - until perennial raft transfer-leader jm-3
  - wait 5 checkpoints
  - use today
  - stop jm-3 for 0s
  - heal
  - wait 5 checkpoints
expect: {restarts: 1}
