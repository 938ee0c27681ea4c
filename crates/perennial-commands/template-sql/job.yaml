name: NAME
artifact: target/release/NAME
sql: job.sql
