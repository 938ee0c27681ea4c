about: The leader can receive from the other JobManagers, but not send to them
steps:
  - let old = leader
  - mute $old to followers for 20s
  - wait leader except $old
  - wait 2 checkpoints
  - heal
  - sleep 3s
expect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}
