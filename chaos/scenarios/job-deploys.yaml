about: The job file changes 50 times, ten versions are broken, and the leader is killed after each change is accepted
tier: long
load: {rate: 2000, clients: false}
steps:
  - repeat: 10
    steps:
      - each: [upgrade, parallelism 3, broken, upgrade, parallelism 2]
        steps:
          - deploy $it
          # The phases before the first checkpoint are short.
          - any: [sleep 0ms..30ms, sleep 0ms..300ms]
          - kill leader for 200ms
          - heal
expect: {elections: 50..}
