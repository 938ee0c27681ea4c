about: Two of five JobManagers are lost, including the leader; then the next leader is partitioned
cluster: {jobmanagers: 5}
steps:
  - kill leader,follower
  - wait 2 checkpoints
  - heal
  - let old = leader
  - let friend = follower
  - cut $old from jobmanagers
  - cut $friend from jobmanagers
  - wait leader except $old
  - wait 2 checkpoints
expect: {restarts: 0, elections: 2.., processing-pause: 200ms, late: 1s}
