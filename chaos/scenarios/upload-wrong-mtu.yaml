about: Only small packets pass between a TaskManager and the JobManagers, and only the job's uploads are large
load: {rate: 5000, keys: 100000, parallelism: 1, clients: false, options: {execution.checkpointing.incremental: false}}
steps:
  - partition taskmanager from jobmanagers above 1400 bytes
  - wait progress
  - wait 2 checkpoints
expect: {restarts: 1..}
