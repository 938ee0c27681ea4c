about: The job crashes between checkpoints and in each phase of one, loses a machine, and is rescaled
load:
  options: {restart-strategy.type: fixed-delay, restart-strategy.fixed-delay.attempts: 1000, restart-strategy.fixed-delay.delay: 100ms}
steps:
  - kill leader for 500ms
  - heal
  - sleep 50ms..200ms
  - kill machine for 500ms
  - heal
  - each: [acknowledged, all-acknowledged, completed, notified]
    steps:
      # Without a quorum, no new leader can complete a checkpoint before the executor is dead.
      - kill follower
      - arm $it
      - crash
      - kill executor
      - start jobmanagers
      - wait restart
      - heal
  - resubmit with parallelism 3
expect: {recovery: true}
