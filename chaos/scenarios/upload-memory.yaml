about: A TaskManager that uploads many small checkpoint files stays small
needs: [processes]
cluster:
  jobmanagers: 1
  taskmanagers: 1
  slots: 4
  # State that spills has many small runs.
  options: {taskmanager.memory.managed.size: 256kb}
load:
  rate: 4000
  keys: 10000
  parallelism: 4
  clients: false
  graph: [idle-input, cold-state, list, timers, session]
steps:
  - sleep 60s
  - kill executor
expect: {memory: 80mb}
