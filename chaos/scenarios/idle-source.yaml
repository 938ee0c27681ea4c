about: Windows wait for a source that is slow or paused, but not for an idle one
finds: [BackPressureCountsAsIdle]
load: {rate: 4000, graph: [idle-input, rebalance, slow 100, tumbling, join]}
steps:
  - repeat: 3
    steps: [pause executor for 3s, heal]
expect: {restarts: 0}
