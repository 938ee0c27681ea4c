about: Four busy loops run for 30 minutes, and at most two TaskManagers are suspected
tier: long
timeout: 40min
needs: [processes]
cluster:
  taskmanagers: 3
  slots: 1
load:
  rate: 1000
  clients: false
  # A move uses no restart attempt, so the job needs none.
  options: {restart-strategy.type: none}
steps:
  - |
    do # four busy loops
    for _ in {1..4}; do timeout --foreground 1800 sh -c 'while :; do :; done' & done
    wait
expect: {restarts: 0..2}
