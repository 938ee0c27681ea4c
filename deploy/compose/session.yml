# A session cluster in the shape of Flink's: one JobManager, two TaskManagers with two slots each.
#
#   docker compose -p perennial-session -f deploy/compose/session.yml up -d
#   docker compose -p perennial-session -f deploy/compose/session.yml exec jobmanager flink list
#
# The JobManager's volume has its metadata and the checkpoints: after a restart, it resumes its jobs.
services:
  jobmanager:
    image: ${PERENNIAL_IMAGE:-perennial:latest}
    command: jobmanager
    restart: unless-stopped
    stop_grace_period: 30s
    # Loopback by default: the REST API runs any executable that it is sent, and no tokens are set up here.
    ports:
      - "${JOBMANAGER_PORT:-127.0.0.1:8081}:8081"
    environment:
      - |
        FLINK_PROPERTIES=
        jobmanager.rpc.address: jobmanager
    healthcheck:
      test: [CMD, perennial, health]
      interval: 5s
      timeout: 5s
      retries: 3
    volumes:
      - jobmanager:/data

  taskmanager:
    image: ${PERENNIAL_IMAGE:-perennial:latest}
    command: taskmanager
    restart: unless-stopped
    stop_grace_period: 30s
    depends_on:
      - jobmanager
    scale: 2
    environment:
      - |
        FLINK_PROPERTIES=
        jobmanager.rpc.address: jobmanager
        taskmanager.numberOfTaskSlots: 2
    volumes:
      - files:/shared

volumes:
  jobmanager:
  # For files that jobs read and write. The cluster itself shares no directory.
  files:
