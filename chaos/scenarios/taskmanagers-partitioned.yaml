about: Two TaskManagers cannot reach each other, so the job moves to one of them
tier: quick
finds: [DataLinkHasNoTimeout]
steps:
  - cut tm-1 from tm-2
  - wait restart
  - wait 2 checkpoints
  - sh perennial job exceptions $JOB | grep 'cannot reach' | grep tm-1 | grep tm-2
expect: {restarts: 1.., output-pause: 10s}
