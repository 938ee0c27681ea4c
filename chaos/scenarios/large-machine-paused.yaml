about: Machines with a million keys are paused, five times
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
  - repeat: 5
    steps: [sleep 0s..1s, pause machine, wait restart, heal]
expect: {restarts: 5, processing-pause: 6s}
