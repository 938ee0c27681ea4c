about: An operator turns slow with full queues, and the health verdict names it while the checkpoint waits
needs: [processes]
load: {rate: 4000, parallelism: 1, graph: [rebalance, turns-slow]}
steps:
  - sleep 6s
  - wait progress
  - kill leader for 2s
  - wait 2 checkpoints
expect: {restarts: 0}
