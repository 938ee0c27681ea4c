about: The load doubles and halves six times, and the leader is killed after each change; the autoscaler follows
tier: long
timeout: 15min
poll: 100ms
needs: [processes, curl]
cluster: {slots: 4}
load:
  # A subtask processes just under 100 records a second.
  delay-ms: 10
  rate: 110
  every: 1
  clients: false
  options:
    execution.checkpointing.interval: 1s
    job.autoscaler.enabled: "true"
    job.autoscaler.stabilization.interval: 2s
    job.autoscaler.metrics.window: 8s
    job.autoscaler.scale-down.interval: 6s
    job.autoscaler.catch-up.duration: 1min
    job.autoscaler.utilization.min: "0.45"
    job.autoscaler.utilization.max: "0.85"
steps:
  - sleep 10s
  - repeat: 6
    steps:
      - each: ["220", "110"]
        steps:
          - sh date +%s000 >changed
          - rate $it
          - sleep 0s..12s
          - kill leader for 2s
          - sleep 26s
          - wait caught-up
          - let leader = leader
          - |
            until # one or two rescales since the change
            curl -fsS "$leader_rest/v1/cluster/jobs/$JOB/autoscaling" >decisions
            cat decisions >&2
            grep -o '"at-ms":[0-9]*,"kind":"scale-' decisions |
              awk -F '[:,]' -v since="$(cat changed)" '$2 >= since { n++ } END { exit !(n == 1 || n == 2) }'
expect: {elections: 12..}
