about: Executors with a million keys are killed 30 times, and output resumes within a second
tier: long
load:
  rate: 400000
  keys: 1000000
  clients: false
  options:
    execution.checkpointing.interval: 1s
    restart-strategy.type: fixed-delay
    restart-strategy.fixed-delay.attempts: 1000000
    restart-strategy.fixed-delay.delay: 50ms
steps:
  # Until every key has state.
  - sleep 25s
  - repeat: 30
    steps: [sleep 0s..1s, kill executor, wait restart, heal]
expect: {restarts: 30, processing-pause: 1s, median-processing-pause: 400ms}
