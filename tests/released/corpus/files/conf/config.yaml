jobmanager.rpc.address: 127.0.0.1
jobmanager.rpc.port: 6121
taskmanager.host: 127.0.0.1
taskmanager.numberOfTaskSlots: 4
# A busy machine must not look like a failure.
heartbeat:
  timeout: 5 min
