name: revenue
artifact: bin/perennial
entry: sql
files: [revenue.sql]
arguments: [--file, revenue.sql]
