about: Two TaskManagers cannot reach each other, so the job moves to one of them
tier: quick
finds: [DataLinkHasNoTimeout]
steps:
  - let one = tm-1
  - let other = tm-2
  - partition $one from $other
  - wait restart
  - wait 2 checkpoints
  - sh perennial job exceptions $JOB | grep 'cannot reach' | grep -F "$one" | grep -F "$other"
expect: {restarts: 1.., output-pause: 10s}
