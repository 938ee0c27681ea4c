about: Every process gets SIGHUP, as from logrotate, and SIGQUIT, as for a Java thread dump
needs: [processes]
steps:
  - let all = jobmanagers,taskmanagers
  - do kill -HUP $all_pid
  - wait 2 checkpoints
  - do kill -QUIT $all_pid
  - wait 2 checkpoints
expect: {restarts: 0, elections: 0, processing-pause: 200ms}
