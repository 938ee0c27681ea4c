about: Each port of each JobManager gets 3,000 idle connections, with a limit of 1,024 open files
needs: [prlimit]
cluster:
  wrapper: [prlimit, "--nofile=1024:1024"]
load: {clients: false}
steps:
  - let all = jobmanagers
  - each: [rest, rpc]
    steps:
      - |
        do # 3,000 silent connections to each $it port for 20 s
        ulimit -n "$(ulimit -Hn)"
        for address in $all_$it; do for _ in {1..3000}; do exec {socket}<>"/dev/tcp/${address/://}"; done; done
        for _ in {1..20}; do for address in $all_rest; do timeout --foreground 3 perennial -m "$address" list; done; sleep 1; done
expect: {restarts: 0, elections: 0, output-pause: 3s}
