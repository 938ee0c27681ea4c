about: The smallest run that leaves a report
cluster: {jobmanagers: 1, taskmanagers: 1, options: {heartbeat.timeout: 5min}}
load: {rate: 200, parallelism: 1, keys: 4, clients: false}
steps:
  - wait 1 checkpoints
