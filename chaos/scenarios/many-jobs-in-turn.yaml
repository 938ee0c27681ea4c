about: 3,000 jobs are submitted and finish, one after the other; memory stays flat, and nothing leaks
tier: long
timeout: 1h
needs: [processes, curl]
load: {rate: 1000, clients: false}
steps:
  - let leader = leader
  - let processes = jobmanagers,taskmanagers
  - let machines = machines
  - sh echo $machines_pid >executors
  - |
    do # run 3,000 jobs
    for job in {1..3000}; do
      perennial run -p 2 -c trivial bin/perennial >/dev/null
      ((job % 10)) || for pid in $processes_pid; do
        echo $job $pid "$(awk '/VmRSS/ { print $2 }' /proc/$pid/status)" "$(ls /proc/$pid/fd | wc -l)" >>samples.log
      done
    done
  - |
    sh # in the last half, no process grows by more than 5 % or 4 open files
    awk '$1 > 1500 && $1 <= 1600 { early[$2] += $3 } $1 > 2900 { late[$2] += $3 } $1 == 1500 { half[$2] = $4 } { end[$2] = $4 }
      END {
        for (pid in early) {
          print pid ": " early[pid] / 10 " to " late[pid] / 10 " KiB, " half[pid] " to " end[pid] " files"
          held += late[pid] <= 1.05 * early[pid] && end[pid] <= half[pid] + 4
        }
        exit held != 5
      }' samples.log | tee usage.log
  - until test "$machines_pid" = "$(cat executors)"
  - until curl -fsS "$leader_rest/overview" | grep '"slots-available":2[,}]'
expect: {restarts: 0, elections: 0}
