about: Each follower in turn reaches only the TaskManagers, which upload checkpoint files through the other members
needs: [processes]
load: {rate: 4000, keys: 1000000, clients: false}
steps:
  - sh perennial raft transfer-leader jm-3
  - each: [jm-1, jm-2]
    steps: [partition $it from jobmanagers, wait 30 checkpoints, heal]
expect: {restarts: 0}
