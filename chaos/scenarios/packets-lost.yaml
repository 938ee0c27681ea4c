about: 5 % of the packets between the JobManagers are lost
steps:
  - drop 5% between jobmanagers and jobmanagers for 10s
  - wait 5 checkpoints
expect: {restarts: 0, processing-pause: 200ms, late: 1s}
