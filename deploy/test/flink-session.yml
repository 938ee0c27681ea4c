# A user's file: the session cluster of Flink's documentation, with options that such files have. Only the image is another one;
# `tests/images` runs it.
version: "2.2"
services:
  jobmanager:
    image: flink:latest
    ports:
      - "127.0.0.1:8081:8081"
    command: jobmanager
    environment:
      - |
        FLINK_PROPERTIES=
        jobmanager.rpc.address: jobmanager
        jobmanager.memory.process.size: 1600m
        state.backend.type: hashmap
        state.checkpoints.dir: file:///tmp/checkpoints

  taskmanager:
    image: flink:latest
    depends_on:
      - jobmanager
    command: taskmanager
    scale: 1
    environment:
      - |
        FLINK_PROPERTIES=
        jobmanager.rpc.address: jobmanager
        taskmanager.numberOfTaskSlots: 2
        taskmanager.memory.process.size: 1728m
        env.java.opts.all: -Xss2m -Dfile.encoding=UTF-8
