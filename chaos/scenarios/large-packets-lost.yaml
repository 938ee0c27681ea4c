about: The link between two TaskManagers drops only large packets, so new connections succeed and then stall
# Batches have to be larger than the limit.
load:
  options: {execution.buffer-timeout.interval: 100ms}
steps:
  - let one = tm-1
  - let other = tm-2
  - partition $one from $other above 1400 bytes
  - wait restart
  - wait 2 checkpoints
  - sh perennial job exceptions $JOB | grep 'cannot reach' | grep -F "$one" | grep -F "$other"
expect: {restarts: 1, output-pause: 10s}
