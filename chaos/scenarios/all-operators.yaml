about: Every kind of state, window and join is restored and rescaled
tier: quick
cluster:
  options: {taskmanager.memory.managed.size: 2mb}
load:
  rate: 1000
  keys: 10000
  clients: false
  graph: [hot-key 50, cold-state, value, list, map, timers, tumbling, sliding, session, join]
steps:
  - kill machine
  - wait progress
  - heal
  - do perennial rescale $JOB -p 3
  - heal
  - wait healthy
expect: {restarts: 1..}
