about: Two of three JobManagers are down for 5 s
tier: quick
steps:
  - kill leader,follower for 5s
expect: {restarts: 0, elections: 1.., processing-pause: 200ms, late: 1s}
