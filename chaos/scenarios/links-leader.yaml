about: The link between the leader and each TaskManager is cut, both ways and one way
tier: long
cluster: {taskmanagers: 3}
load: {parallelism: 3}
steps:
  - each:
      - cut leader from tm-1
      - mute leader to tm-1
      - mute tm-1 to leader
      - cut leader from tm-2
      - mute leader to tm-2
      - mute tm-2 to leader
      - cut leader from tm-3
      - mute leader to tm-3
      - mute tm-3 to leader
    steps:
      - $it
      # Longer than every timeout.
      - sleep 12s
      - wait 2 checkpoints
      - heal
expect: {restarts: 0, output-pause: 10s}
