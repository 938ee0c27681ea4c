about: The leader is partitioned for a second, and the held traffic arrives afterwards
steps:
  - let old = leader
  - cut $old from all
  - wait leader except $old
  - sleep 1s
  - release $old to all
  - release all to $old
expect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}
