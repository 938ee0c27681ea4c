about: The only JobManager is paused for longer than heartbeat.timeout, and then loses no TaskManager
needs: [processes]
cluster: {jobmanagers: 1}
steps:
  - pause leader for 7s
  - heal
expect: {restarts: 0}
