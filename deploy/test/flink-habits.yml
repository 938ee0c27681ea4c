# What compose files for Flink do beyond the plain one, each service in its own way. Only the image is another one; `tests/images`
# runs it. Docker makes ./data and ./out, and they are root's. Nobody says where checkpoints are.
version: "2.4"
services:
  jobmanager:
    image: flink:latest
    ports:
      - "127.0.0.1:8081:8081"
    command: >
      bash -c "echo 'parallelism.default: 2' >> $$FLINK_HOME/conf/config.yaml && exec /docker-entrypoint.sh jobmanager"
    environment:
      - JOB_MANAGER_RPC_ADDRESS=jobmanager
      - |
        FLINK_PROPERTIES=
        high-availability.type: zookeeper
        high-availability.zookeeper.quorum: zookeeper:2181
    healthcheck:
      test: ["CMD-SHELL", "curl -f http://localhost:8081/overview || exit 1"]
      interval: 1s
      timeout: 2s
      retries: 30
    volumes:
      - ./data:/data

  taskmanager:
    image: flink:latest
    depends_on:
      jobmanager:
        condition: service_healthy
    command: taskmanager.sh start-foreground
    volumes:
      - ./flink-conf.yaml:/opt/flink/conf/flink-conf.yaml
      - ./out:/out

  taskmanager-as-flink:
    image: flink:latest
    depends_on:
      jobmanager:
        condition: service_healthy
    user: flink:flink
    command: taskmanager -Djobmanager.rpc.address=jobmanager
    volumes:
      - ./out:/out

  all-in-one:
    image: flink:latest
    entrypoint: ["/bin/bash", "-c", "./bin/start-cluster.sh && exec tail -f /dev/null"]
