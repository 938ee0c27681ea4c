# Options of a container where nobody says otherwise: whatever is in conf, variables and -D win over them.
jobmanager.data-dir: /data
env.log.dir: /opt/flink/log
metrics.reporter.prom.port: 9249
# Other containers and published ports arrive on the container's own interface. `*` includes IPv6 if the cluster uses it.
jobmanager.bind-host: '*'
taskmanager.bind-host: '*'
rest.bind-address: '*'
historyserver.web.address: '*'
