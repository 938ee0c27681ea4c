about: The leader cannot sync a checkpoint's metadata; the verdict says so within seconds
needs: [processes, root, strace]
cluster:
  options:
    execution.checkpointing.dir: $DIR/external
load:
  clients: false
  options: {execution.checkpointing.interval: 2s}
steps:
  - wait 2 checkpoints
  - slow-disk leader by 1h
  - until { perennial status || true; } | grep 'checkpoint storage or its own disk'
  - heal
  - wait 2 checkpoints
expect: {restarts: 0}
