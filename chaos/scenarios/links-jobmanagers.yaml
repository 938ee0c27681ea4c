about: Each link between three JobManagers is cut, both ways and one way
tier: long
cluster: {taskmanagers: 3}
load: {parallelism: 3}
steps:
  - each:
      - cut jm-1 from jm-2
      - mute jm-1 to jm-2
      - mute jm-2 to jm-1
      - cut jm-1 from jm-3
      - mute jm-1 to jm-3
      - mute jm-3 to jm-1
      - cut jm-2 from jm-3
      - mute jm-2 to jm-3
      - mute jm-3 to jm-2
    steps:
      # With the same leader each time, the links cover every pair of roles.
      - until (perennial raft transfer-leader jm-1 || true) 2>&1 | grep 'leads already'
      - heal
      - $it
      # Longer than every timeout.
      - sleep 12s
      - wait 2 checkpoints
      - heal
expect: {restarts: 0, output-pause: 10s}
