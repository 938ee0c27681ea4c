about: Processes are killed at random while the state is ten times as large as its memory
cluster:
  options: {taskmanager.memory.managed.size: 8mb}
load:
  rate: 60000
  keys: 3000000
  every: 2
  records: 6000000
  options:
    execution.checkpointing.interval: 1s
    execution.checkpointing.incremental: true
    restart-strategy.type: fixed-delay
    restart-strategy.fixed-delay.attempts: 1000000
    restart-strategy.fixed-delay.delay: 50ms
steps:
  - repeat: 20
    steps:
      - sleep 2s..5s
      - any: [kill leader for 0s..1500ms, kill machine for 0s..1500ms, kill executor]
