name: orders
artifact: my-job
entry: keyed_count
arguments: [--rate, '10']
parallelism: 1
options:
  execution.checkpointing.interval: 500ms
