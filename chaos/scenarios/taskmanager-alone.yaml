about: A TaskManager is partitioned from all JobManagers, and its tasks still reach the sink
steps:
  - cut taskmanager from jobmanagers
  - wait restart
  - wait 4 checkpoints
expect: {restarts: 1, processing-pause: 7s}
