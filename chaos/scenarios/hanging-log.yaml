about: The disk of a single JobManager hangs; the verdict says that it cannot commit
needs: [processes, root, strace]
cluster: {jobmanagers: 1}
load: {clients: false}
steps:
  - slow-disk leader by 1h
  - until { perennial status || true; } | grep 'the leader cannot commit'
  - heal
  - wait healthy
  - wait 2 checkpoints
expect: {restarts: 0}
