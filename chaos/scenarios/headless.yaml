about: All JobManagers are down for a minute; one job runs at full speed, and another finishes
needs: [processes]
cluster: {slots: 3}
# The sink holds its results until a checkpoint comes, so it gets few.
load: {clients: false, every: 200}
steps:
  - sh perennial run -d -p 2 -c keyed_count -D execution.checkpointing.interval=0 bin/perennial -- --rate 5000000 | grep -o '[0-9a-f]\{32\}' >fast
  - sh perennial run -d -p 2 -c keyed_count -D execution.checkpointing.interval=0 bin/perennial -- --rate 1000 --count 30000 | grep -o '[0-9a-f]\{32\}' >bounded
  - until test "$(perennial list | grep -c RUNNING)" = 3
  - sleep 2s
  - kill jobmanagers
  - sleep 60s
  - heal
  - until perennial list -a | grep "$(cat bounded).*FINISHED"
  - sh perennial job get "$(cat fast)" | grep -E '^Restarts +0$'
expect: {restarts: 0, elections: 1.., processing-pause: 200ms, late: 1s, flat-memory: true}
