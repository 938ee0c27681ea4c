about: The leader's disk fills up, so it transfers leadership
cluster: {disks: true}
steps:
  - let old = leader
  - do fallocate -l $(($(stat -f -c '%a * %S' $old) - 30000000)) $old/filler
  - wait leader except $old
  - wait 2 checkpoints
  - sh rm $old/filler
expect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}
