about: A job is upgraded although reading all files of a checkpoint takes longer than the job keeps it
needs: [processes]
cluster:
  latency: 25ms
  options: {taskmanager.memory.managed.size: 512kb}
load: {rate: 2000, keys: 1000000, clients: false, graph: [cold-state]}
steps:
  - wait 10 checkpoints
  - sh perennial deploy deployment.yaml -D pipeline.name=other -D client.timeout=15s --dry-run | grep restored
  - deploy upgrade
  - heal
expect: {restarts: 0}
