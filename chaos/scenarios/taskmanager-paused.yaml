about: A TaskManager is paused until its tasks are replaced; its executors keep running
finds: [ReplacedTasksRunOn]
steps:
  - pause taskmanager for 10s
  - wait restart
  - wait 2 checkpoints
expect: {restarts: 1, elections: 0, processing-pause: 6s}
