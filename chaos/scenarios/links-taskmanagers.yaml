about: Each link between three TaskManagers is cut, both ways and one way
tier: long
cluster: {taskmanagers: 3}
load: {parallelism: 3}
steps:
  - each:
      - cut tm-1 from tm-2
      - mute tm-1 to tm-2
      - mute tm-2 to tm-1
      - cut tm-1 from tm-3
      - mute tm-1 to tm-3
      - mute tm-3 to tm-1
      - cut tm-2 from tm-3
      - mute tm-2 to tm-3
      - mute tm-3 to tm-2
    steps:
      - $it
      - wait restart
      - wait 2 checkpoints
      - heal
      # The job has left one TaskManager. A new job uses all three again.
      - resubmit with parallelism 3
      - heal
expect: {restarts: 9, elections: 0, output-pause: 10s}
