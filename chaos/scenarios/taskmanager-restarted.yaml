about: A TaskManager's process is killed and restarted; its executors survive
tier: quick
steps:
  - kill taskmanager for 200ms
  - heal
  - wait 8 checkpoints
expect: {restarts: 0, elections: 0, processing-pause: 200ms, late: 1s}
