about: The standard error of every process is a full pipe for a minute; lost lines are counted
cluster:
  options: {log.level: debug}
  before: |
    for name in jm-1 jm-2 jm-3 tm-1 tm-2; do
      mkfifo $name.log
      (exec 3<>$name.log; dd if=/dev/zero of=$name.log bs=4096 oflag=nonblock || true; sleep 3600) &
    done
steps:
  - do sleep 60
  - sh for name in jm-1 jm-2 jm-3 tm-1 tm-2; do cat $name.log >$name.read & done
  - until grep -aq 'standard error was not read fast enough' *.read
expect: {restarts: 0, elections: 0, output-pause: 3s, tries: 1}
