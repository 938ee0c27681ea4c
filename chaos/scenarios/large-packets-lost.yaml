about: The link between two TaskManagers drops only large packets, so new connections succeed and then stall
# Batches have to be larger than the limit.
load:
  options: {execution.buffer-timeout.interval: 100ms}
steps:
  - cut tm-1 from tm-2 above 1400 bytes
  - wait restart
  - wait 2 checkpoints
  - sh perennial job exceptions $JOB | grep 'cannot reach' | grep tm-1 | grep tm-2
expect: {restarts: 1, output-pause: 10s}
