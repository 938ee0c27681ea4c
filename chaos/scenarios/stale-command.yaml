about: A command of a deposed leader arrives late, and is refused
finds: [FenceIgnored]
needs: [processes, curl]
load: {clients: false}
steps:
  - sh perennial run -d -p 2 -c idle bin/perennial | grep -o '[0-9a-f]\{32\}' >idle
  - until perennial list | grep "$(cat idle).*RUNNING"
  - let old = leader
  - let others = followers
  - mute $old to taskmanagers
  - sh perennial -m $old_rest cancel "$(cat idle)" &
  - until perennial -m $old_rest list -a | grep "$(cat idle).*CANCELLING"
  - cut $old from $others
  - wait leader except $old
  - until perennial -m "${others_rest// /,}" list -a | grep "$(cat idle).*CANCELED"
  - release $old to taskmanagers
  - until grep -q 'refused a command from a JobManager that is no longer the leader' tm-*.log
  - until curl -s "${others_rest%% *}/v1/cluster/taskmanagers" | grep -E 'staleCommandsRejected":[1-9]'
expect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}
