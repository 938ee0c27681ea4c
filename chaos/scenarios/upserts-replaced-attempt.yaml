about: A machine is paused, then partitioned, until its tasks are replaced; they must not overwrite their successors' upserts
cluster: {taskmanagers: 3, slots: 1}
load: {rate: 4000, parallelism: 1, clients: false, graph: [upserts]}
steps:
  - each: [pause machine, cut machine from jobmanagers]
    steps: [$it, wait restart, wait 4 checkpoints, heal]
expect: {restarts: 2..}
