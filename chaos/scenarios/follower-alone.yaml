about: A follower is partitioned while clients query it
tier: quick
finds: [FollowerAnswersReads]
steps:
  - let alone = follower
  - cut $alone from jobmanagers for 3s
  - wait 4 checkpoints
expect: {restarts: 0, elections: 0, processing-pause: 200ms, output-pause: 1s, late: 1s}
