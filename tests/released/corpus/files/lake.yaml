name: lake
sql: lake.sql
options:
  execution.checkpointing.interval: 500ms
