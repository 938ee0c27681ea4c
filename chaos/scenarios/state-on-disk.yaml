about: Processes are killed at random while the state is ten times as large as its memory
tier: long
timeout: 20min
cluster:
  options: {taskmanager.memory.managed.size: 2mb}
load:
  rate: 60000
  # 20 MB of keys and values for each TaskManager. Each key is read again every 28 s.
  keys: 1680000
  every: 1
  records: 5040000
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
  - heal
  # Packed entries take about a quarter of their bytes.
  - until perennial job metrics $JOB | grep -E 'stateDiskBytes .* ([2-9]|1[0-9])[0-9]{6}'
