about: A cleaner removes the shared files of incremental checkpoints, and the job never stops
needs: [processes]
cluster:
  options: {execution.checkpointing.dir: $DIR/checkpoints}
load:
  keys: 120000
  every: 1
  options: {execution.checkpointing.incremental: true}
steps:
  - until test -n "$(find checkpoints/$JOB/shared -ignore_readdir_race -name '*-run*' -mmin +0.02)"
  - do find checkpoints/$JOB/shared -ignore_readdir_race -type f -mmin +0.02 -print -delete
  - wait 6 checkpoints
  - sh perennial job get $JOB | grep -E '^Restarts +0$'
  - kill executor
  - wait restart
expect: {restarts: 1, elections: 0}
