about: The leader is partitioned from the other JobManagers
steps:
  - let old = leader
  - cut $old from followers for 20s
  - wait leader except $old
  - wait 2 checkpoints
  - heal
  - sleep 3s
expect: {restarts: 0, elections: 1, processing-pause: 200ms, output-pause: 3s, late: 1s}
