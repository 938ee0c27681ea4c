about: A machine is paused until its tasks are replaced, and then resumes
steps:
  - pause machine for 10s
  - wait restart
  - wait 2 checkpoints
expect: {restarts: 1, elections: 0, processing-pause: 7s}
