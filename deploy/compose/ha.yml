# Three JobManagers in one Raft group, and two TaskManagers (docs/docker-compose.md). Running jobs survive the loss of any one
# JobManager without a restart. Each JobManager keeps its copy of the metadata and the checkpoints in its own volume.
#
#   export COMPOSE_FILE=deploy/compose/ha.yml COMPOSE_PROJECT_NAME=perennial
#   docker compose --profile sample up -d
#
# The file sets no project name: volumes are named after the project, so existing installations would start with empty ones.
x-process: &process
  image: ${PERENNIAL_IMAGE:-perennial:latest}
  restart: unless-stopped
  stop_grace_period: 30s

x-options: &options
  FLINK_PROPERTIES: |
    jobmanager.raft.peers: jm-1=jm-1:6123,jm-2=jm-2:6123,jm-3=jm-3:6123
    client.endpoints: jm-1:8081,jm-2:8081,jm-3:8081
    taskmanager.numberOfTaskSlots: 2
    # The host name is the container's ID, so `docker kill` accepts the name of a TaskManager.
    taskmanager.resource-id: $${HOSTNAME}

x-jobmanager: &jobmanager
  <<: *process
  # The web UI switches to these addresses when its JobManager fails. As a flag, they do not affect commands run in the container.
  command: jobmanager -D client.endpoints=${JM_1_PORT:-127.0.0.1:8081},${JM_2_PORT:-127.0.0.1:8082},${JM_3_PORT:-127.0.0.1:8083}
  # Independent of the quorum: restarting a JobManager does not bring back the others.
  healthcheck:
    test: [CMD, perennial, health, --live]
    interval: 5s
    timeout: 5s
    retries: 3

services:
  jm-1:
    <<: *jobmanager
    # Unlike the service's name, the host name still resolves after `docker network disconnect` and `connect`.
    hostname: jm-1
    # Used only if the image is missing, or with --build. All services share the image, so one of them builds it.
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile.source
      args:
        BUILDER: ${PERENNIAL_BUILDER:-rust:1-slim-bookworm}
        BASE: ${PERENNIAL_BASE:-debian:12-slim}
        PREBUILT: ${PERENNIAL_IMAGE:-}
    environment:
      <<: *options
      JOB_MANAGER_RPC_ADDRESS: jm-1
    # Loopback by default: the REST API runs any executable that it is sent, and no tokens are set up here.
    ports:
      - "${JM_1_PORT:-127.0.0.1:8081}:8081"
    volumes:
      - jm-1:/data

  jm-2:
    <<: *jobmanager
    hostname: jm-2
    environment:
      <<: *options
      JOB_MANAGER_RPC_ADDRESS: jm-2
    ports:
      - "${JM_2_PORT:-127.0.0.1:8082}:8081"
    volumes:
      - jm-2:/data

  jm-3:
    <<: *jobmanager
    hostname: jm-3
    environment:
      <<: *options
      JOB_MANAGER_RPC_ADDRESS: jm-3
    ports:
      - "${JM_3_PORT:-127.0.0.1:8083}:8081"
    volumes:
      - jm-3:/data

  taskmanager:
    <<: *process
    command: taskmanager
    environment:
      <<: *options
    scale: 2
    volumes:
      - files:/shared

  # Submits the sample job and exits. Every `up` runs it again, so it does nothing if the job is already there.
  sample-job:
    image: ${PERENNIAL_IMAGE:-perennial:latest}
    profiles: [sample]
    depends_on: [jm-1, jm-2, jm-3, taskmanager]
    environment:
      <<: *options
    command:
      - sh
      - -ec
      - |
        perennial status --wait-available 5min
        jobs=$$(perennial list)
        echo "$$jobs" | grep -w exactly_once ||
          perennial run -d -c exactly_once -p 2 -D execution.checkpointing.interval=1s \
            /opt/perennial/bin/perennial -- --rate 1000 --out /shared/out

  # The database of docs/change-capture-tutorial.md. It publishes no port.
  postgres:
    image: ${POSTGRES_IMAGE:-postgres:18}
    profiles: [cdc]
    command: postgres -c wal_level=logical -c max_slot_wal_keep_size=1GB
    environment:
      POSTGRES_PASSWORD: tutorial

volumes:
  jm-1:
  jm-2:
  jm-3:
  # For files that jobs read and write. The cluster itself shares no directory.
  files:
