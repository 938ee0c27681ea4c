about: One fault of each kind that the compose backend injects in a way of its own
timeout: 5min
load: {rate: 500, clients: false}
steps:
  - delay jobmanagers to all by 20ms
  - wait 1 checkpoint
  - heal
  - let old = leader
  - partition $old to followers
  - wait leader except $old
  - heal
  - reset tm-1 from tm-2
  - until perennial job get $JOB | grep -E '^Restarts +[1-9]'
  - heal
  - arm completed
  - crash
  - kill executor
  - heal
  - let lost = follower
  - kill $lost
  - wipe $lost
  - start $lost expect-failure
  - forget $lost
expect: {restarts: 2.., elections: 2..}
