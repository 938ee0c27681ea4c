about: The leader is paused for 20 s, and resumes as a follower
steps:
  - let old = leader
  - pause $old for 20s
  - wait leader except $old
  - wait 2 checkpoints
  - heal
  - sleep 5s
expect: {restarts: 0, elections: 1, failover: 2s, processing-pause: 200ms, output-pause: 3s, late: 1s}
