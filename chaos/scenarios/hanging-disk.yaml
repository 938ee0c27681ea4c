about: The disk of a follower hangs; checkpoints continue, and the verdict names the member
needs: [processes, root, strace]
steps:
  - let slow = follower
  - slow-disk $slow by 1h
  - until { perennial status || true; } | grep "$slow is behind"
  - wait 2 checkpoints
  - heal
  - wait healthy
expect: {restarts: 0}
