about: A follower that has missed 1 MB of the log returns over a link of 5 Mbit/s, and is then needed for the quorum
steps:
  - let old = leader
  - let far = follower
  - kill $far
  - |
    sh for number in 1 2 3 4 5; do
      echo "CREATE VIEW cluster.default_database.large$number AS SELECT '$(head -c 150000 /dev/urandom | base64 -w 0)';"
    done | perennial sql -f -
  - limit 5mbit between $far and jobmanagers
  - start $far
  - wait replicated
  - kill $old
  - wait 2 checkpoints
expect: {restarts: 0, processing-pause: 200ms, late: 1s}
