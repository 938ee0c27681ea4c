about: Processes are killed and paused at random, some for longer than the timeouts
cluster: {taskmanagers: 3, slots: 4}
load:
  rate: 500000
  keys: 100000
  every: 100
  parallelism: 4
  files: rolling
  options: {restart-strategy.type: fixed-delay, restart-strategy.fixed-delay.attempts: 1000000, restart-strategy.fixed-delay.delay: 50ms}
steps:
  - repeat: 20
    steps:
      - any:
          - kill leader for 0s..1500ms
          - kill jobmanagers for 0s..6s
          - kill taskmanager for 0s..9s
          - kill machine for 0s..9s
          - kill executor
          - pause leader for 0s..9s
          - pause machine for 0s..9s
          - pause executor for 0s..9s
      - any: [sleep 0s..1s, sleep 2s..5s, sleep 2s..5s]
