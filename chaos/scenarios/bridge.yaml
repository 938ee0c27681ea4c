about: The leader is partitioned from one follower; the third member reaches both
steps:
  - cut leader from follower for 20s
  - wait 20 checkpoints
  - heal
  - sleep 3s
expect: {restarts: 0, elections: 0..1, processing-pause: 200ms, late: 1s}
