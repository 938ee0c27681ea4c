about: A machine is paused for less than the heartbeat timeout, and its tasks move to a spare one before it resumes
needs: [processes]
cluster:
  taskmanagers: 3
  slots: 1
steps:
  # The spare downloads the job's program in the background, which can outlast the first checkpoints.
  - until test $(grep -l 'artifact fetched' tm-*.log | wc -l) = 3
  - pause machine for 2s
  - wait restart
  - heal
  - wait 2 checkpoints
# Processing can pause for less than 2 s only if the job has moved before the machine resumes.
expect: {restarts: 1, elections: 0, processing-pause: 1900ms}
