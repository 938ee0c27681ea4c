about: The leader is partitioned from all TaskManagers, so it transfers leadership
steps:
  - let old = leader
  - cut $old from taskmanagers for 20s
  - wait leader except $old
  - wait 2 checkpoints
  - heal
  - sleep 3s
expect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}
