about: Only small packets pass between a TaskManager and the JobManagers, and only the job's uploads are large
load: {rate: 1000, keys: 10000, parallelism: 1, clients: false, graph: [idle-input, map]}
steps:
  # Until then the state is inlined in checkpoint reports.
  - wait 20 checkpoints
  - partition taskmanager from jobmanagers above 1400 bytes
  - wait progress
  - wait 2 checkpoints
expect: {restarts: 1..}
