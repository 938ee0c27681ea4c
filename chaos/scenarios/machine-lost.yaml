about: A TaskManager and its executors are killed, and the job continues without them
tier: quick
steps:
  - kill machine
  - wait restart
  - wait 2 checkpoints
expect: {restarts: 1, elections: 0, processing-pause: 6s}
