about: JobManagers that replicate large checkpoint files stay small
needs: [processes]
cluster:
  jobmanagers: 3
  taskmanagers: 2
  slots: 4
  # State that spills is compacted, and so uploaded several times.
  options: {taskmanager.memory.managed.size: 512kb}
load:
  rate: 1000
  keys: 1000000
  parallelism: 4
  clients: false
  graph: [rebalance, cold-state, large-state]
  options:
    execution.checkpointing.interval: 100ms
    execution.checkpointing.max-concurrent-checkpoints: 3
steps:
  - sleep 5s
  - kill executor
# Up to 32 MiB may be queued for each member that lags.
expect: {memory: 96mb}
