about: One machine, then both, return with new IP addresses, and the job spans them again
cluster: {slots: 1}
steps:
  - each: [machine, machines]
    steps: [readdress $it, heal, wait healthy]
expect: {restarts: 2.., elections: 0}
