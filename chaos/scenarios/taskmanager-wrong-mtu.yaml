about: Only small packets pass between a TaskManager and the JobManagers, so the job moves although heartbeats could pass
# The state is inlined in checkpoint reports, which makes them larger than the limit.
load: {rate: 5000, keys: 480, clients: false, options: {execution.checkpointing.incremental: false}}
steps:
  - partition taskmanager from jobmanagers above 1400 bytes
  - wait restart
  - wait 2 checkpoints
expect: {restarts: 1..}
