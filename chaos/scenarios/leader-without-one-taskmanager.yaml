about: The leader is partitioned from one TaskManager, so it transfers leadership
# With a second between checkpoints, the next trigger comes while the way is silent.
load:
  options: {execution.checkpointing.interval: 1s}
steps:
  - let old = leader
  - cut $old from taskmanager for 20s
  - wait leader except $old
  - wait 2 checkpoints
  - heal
  - sleep 3s
expect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}
