# For a temporary copy of deploy/compose/ha.yml: `tests/images` runs it with `--backend compose --compose`.
#
# Docker acts on JobManagers in `sh` steps. Unlike `do`, they are not faults, so they excuse no restart or move of a task.
about: The containers of ha.yml are disconnected, restarted in turn, and destroyed with their volumes
needs: [docker]
timeout: 60min
# The job uses every slot, and the state of each subtask is too large to be stored in the checkpoint's metadata.
load: {rate: 5000, keys: 40000, every: 1, parallelism: 4, clients: false}
steps:
  - let old = leader
  - sh docker network disconnect "${COMPOSE_PROJECT_NAME}_default" "$(docker compose ps -q "$old")"
  - wait leader except $old
  - wait 2 checkpoints
  - sh docker network connect --alias "$old" "${COMPOSE_PROJECT_NAME}_default" "$(docker compose ps -q "$old")"
  - heal

  - each: [jm-1, jm-2, jm-3, tm-1, tm-2]
    steps:
      - stop $it
      - |
        until # The stopped container has exited with code 0.
        docker ps -a -f "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME" | grep 'Exited (0)'
      - heal

  # The files of checkpoints show nothing of repairs, because the next checkpoint replaces them.
  - |
    sh # The cluster stores a savepoint that has state files.
    perennial savepoint "$JOB" | grep -o 'cluster:/.*' >savepoint-path
    perennial savepoint get "$(<savepoint-path)" savepoint
    sha256sum savepoint/*.state | cut -d ' ' -f 1 >digests

  # Each round destroys a JobManager and a TaskManager. `tests/images` sets this list from the number of losses.
  - each: [leader]
    steps:
      - let lost = $it
      - kill $lost
      - wipe $lost
      - wait 2 checkpoints
      - until perennial member replace $lost
      - heal
      - &repaired |
        until # Two JobManagers have each file of the savepoint, and the group is healthy.
        for container in $(docker compose ps -q jm-1 jm-2 jm-3); do docker exec "$container" ls -R /data/blobs; done >blobs
        for digest in $(<digests); do (($(grep -c "$digest" blobs) >= 2)); done
        perennial raft autopilot state
      - |
        do # replace the container of the older TaskManager
        label=label=com.docker.compose
        docker ps -q -f "$label.project=$COMPOSE_PROJECT_NAME" -f $label.service=taskmanager | tail -n 1 | xargs docker rm --force --volumes
        docker compose up -d --no-recreate taskmanager
      - wait restart
      - heal
      - *repaired

  - sh perennial savepoint get "$(<savepoint-path)" savepoint-again
expect: {elections: 1..}
