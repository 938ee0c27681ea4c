about: The state files of a TaskManager are damaged, and later those of a JobManager; each time all machines restart
finds: [UploadUnverified, DamagedReplicaServed]
cluster:
  options: {taskmanager.memory.managed.size: 256kb}
load:
  rate: 4000
  keys: 1000000
  graph: [value, list]
  options: {execution.checkpointing.interval: 1s, restart-strategy.exponential-delay.max-backoff: 2s}
steps:
  - each: [machine, machine, machine, leader]
    steps: [sleep 500ms, damage $it, wait progress, kill machines, heal, wait healthy]
