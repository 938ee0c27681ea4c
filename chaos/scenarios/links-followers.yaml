about: The links between the followers and each TaskManager are cut, both ways and one way
tier: long
cluster: {taskmanagers: 3}
load: {parallelism: 3}
steps:
  - each:
      - cut followers from tm-1
      - mute followers to tm-1
      - mute tm-1 to followers
      - cut followers from tm-2
      - mute followers to tm-2
      - mute tm-2 to followers
      - cut followers from tm-3
      - mute followers to tm-3
      - mute tm-3 to followers
    steps:
      - $it
      # Longer than every timeout.
      - sleep 12s
      - wait 2 checkpoints
      - heal
expect: {restarts: 0, elections: 0, output-pause: 10s}
