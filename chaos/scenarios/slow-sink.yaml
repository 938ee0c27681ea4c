about: A second job reads at full speed into a slow sink for a minute; backpressure keeps it within 64 MB
tier: long
needs: [processes, curl]
load: {rate: 1000, clients: false}
steps:
  - let leader = leader
  - let taskmanagers = taskmanagers
  - let machines = machines
  - |
    do # a sink takes 20,000 records a second
    perennial run -d -p 2 -c slow_sink bin/perennial -- --count 1200000 --rate 20000 | grep -o '[0-9a-f]\{32\}' >slow
  - sleep 55s
  - |
    sh # no executor has needed more than 64 MB
    for pid in $(printf '%s\n' $machines_pid $taskmanagers_pid | sort | uniq -u); do grep VmHWM /proc/$pid/status; done |
      awk '{ print } $2 > 65536 { exit 1 } END { if (NR < 2) exit 1 }'
  - until perennial list -a | grep "$(cat slow).*FINISHED"
  - |
    sh # the sink has taken all records, within 10 % of its rate
    curl -fsS "$leader_rest/jobs/$(cat slow)" >details
    grep -q '"read-records":1200000' details
    grep -o '"duration":[0-9]*' details | awk -F : 'NR == 1 { print; held = $2 >= 54546 && $2 <= 66666 } END { exit !held }'
expect: {restarts: 0, elections: 0}
