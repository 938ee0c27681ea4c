about: Round trips take 80 ms from the start, and the JobManagers write little
finds: [LateHeartbeatsDiscarded]
cluster: {latency: 40ms}
load: {rate: 2000, clients: false, graph: [value], options: {execution.checkpointing.interval: 1s}}
steps:
  - kill leader for 1s
  - heal
  - wait healthy
expect: {restarts: 0}
