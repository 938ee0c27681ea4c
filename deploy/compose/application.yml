# An application cluster: a JobManager that is there for one job and ends with it, and its TaskManager.
#
#   docker compose -p perennial-application -f deploy/compose/application.yml up --abort-on-container-exit --exit-code-from jobmanager
#
# It runs a built-in sample. For your own job, change the command and set ARTIFACTS to a directory with only one executable file.
# The exit code is 0 for FINISHED and CANCELED, 8 for FAILED. A job that has ended runs again only after `down --volumes`.
services:
  jobmanager:
    image: ${PERENNIAL_IMAGE:-perennial:latest}
    # Unrecognized arguments are passed to the job.
    command: >
      standalone-job --job-classname exactly_once -D execution.checkpointing.interval=1s
      --keys 100 --count 200000 --rate 20000 --out /shared/out
    restart: on-failure:5
    stop_grace_period: 30s
    # Loopback by default: the REST API runs any executable that it is sent, and no tokens are set up here.
    ports:
      - "${JOBMANAGER_PORT:-127.0.0.1:8081}:8081"
    environment:
      - |
        FLINK_PROPERTIES=
        jobmanager.rpc.address: jobmanager
        parallelism.default: 2
        # The artifact if usrlib is empty: the binary contains the samples.
        pipeline.classpaths: /opt/perennial/bin/perennial
    volumes:
      - ${ARTIFACTS:-no-artifacts}:/opt/flink/usrlib:ro
      - jobmanager:/data

  taskmanager:
    image: ${PERENNIAL_IMAGE:-perennial:latest}
    command: taskmanager
    stop_grace_period: 30s
    depends_on:
      - jobmanager
    environment:
      - |
        FLINK_PROPERTIES=
        jobmanager.rpc.address: jobmanager
        taskmanager.numberOfTaskSlots: 2
    volumes:
      - files:/shared

volumes:
  jobmanager:
  # Stays empty.
  no-artifacts:
  # For files that jobs read and write. The cluster itself shares no directory.
  files:
