about: A machine is paused for less than the heartbeat timeout, and its tasks move to a spare one before it resumes
needs: [processes]
cluster:
  taskmanagers: 3
  slots: 1
steps:
  - pause machine for 2s
  - wait restart
  - heal
  - wait 2 checkpoints
# Processing can pause for less than 2 s only if the job has moved before the machine resumes.
expect: {restarts: 1, elections: 0, processing-pause: 1900ms}
