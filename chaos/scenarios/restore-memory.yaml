about: An executor that restores the tasks of a lost machine returns the memory of their earlier attempts
needs: [processes]
cluster:
  taskmanagers: 2
  slots: 3
load:
  rate: 1000
  keys: 100
  parallelism: 3
  clients: false
  graph: [rebalance, cold-state, large-state, value, list, join]
steps:
  - sleep 3s
  - kill machine
  - wait progress
  - sleep 3s
expect: {memory: 100mb}
