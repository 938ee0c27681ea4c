about: Only a member that has lagged for a long time survives, and the quorum is recovered from it
needs: [processes]
cluster:
  options: {execution.checkpointing.dir: $DIR/checkpoints}
load: {clients: false}
steps:
  - let laggard = follower
  - kill $laggard
  - wait 8 checkpoints
  - let others = leader,follower
  - kill $others
  - forget $others
  - sh perennial recover quorum --data-dir "$DIR"/$laggard/jobmanager-* --i-accept-data-loss
  - heal
  - wait 2 checkpoints
  - kill executor
  - wait restart
expect: {restarts: 1}
