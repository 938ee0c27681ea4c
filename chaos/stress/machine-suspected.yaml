# For `chaos/stress/servers`. The old tasks resume with open transactions, before or after their successors have committed.
about: Machines hang until their tasks have moved, and then resume
needs: [processes]
timeout: 10min
cluster:
  taskmanagers: 3
  slots: 1
load:
  rate: 25000
  parallelism: 2
  options:
    execution.checkpointing.interval: 200ms
    restart-strategy.type: fixed-delay
    restart-strategy.fixed-delay.attempts: 1000000
    restart-strategy.fixed-delay.delay: 50ms
steps:
  - repeat: 6
    steps:
      - pause machine
      - wait restart
      - any: [sleep 0s..300ms, wait 2 checkpoints]
      - heal
      - wait 5 checkpoints
