about: The leader can send to the other JobManagers, but not receive from them
steps:
  - let old = leader
  - mute followers to $old for 20s
  - wait leader except $old
  - wait 2 checkpoints
  - heal
  - sleep 3s
expect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}
