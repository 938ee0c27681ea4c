about: A JobManager of another cluster runs at a follower's address, while the other members work and while they restart
steps:
  - foreign-member follower
  - wait 4 checkpoints
  - repeat: 2
    steps:
      - kill jobmanagers for 3s
      - sleep 3s
      - wait 2 checkpoints
expect: {restarts: 0, elections: 2.., processing-pause: 200ms, late: 1s}
