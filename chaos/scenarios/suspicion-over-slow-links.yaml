about: All round trips take 150 ms for 30 minutes, and at most two TaskManagers are suspected
tier: long
timeout: 40min
needs: [processes]
cluster:
  taskmanagers: 3
  slots: 1
  latency: 75ms
load:
  rate: 1000
  clients: false
  # A move uses no restart attempt, so the job needs none.
  options: {restart-strategy.type: none, execution.checkpointing.interval: 1s}
steps:
  - sleep 30min
  - kill leader for 2s
  - wait 3 checkpoints
expect: {restarts: 0..2}
