about: Round trips of the JobManagers take 150 ms while they write little; then the leader is killed
tier: long
load:
  clients: false
  options:
    execution.checkpointing.interval: 2s
steps:
  - delay jobmanagers to all by 75ms for 30s
  - sleep 15s
  - let old = leader
  - kill $old
  - wait leader except $old
  - wait 3 checkpoints
expect: {restarts: 0, elections: 1}
