name: shop
version: 1.0.0
config-version: 2
profile: shop

# Without this, an INSERT returns before its job has written the rows that the next step reads.
on-run-start: "{% do run_query(\"SET 'table.dml-sync' = 'true'\") %}"

seeds:
  shop:
    +connector_properties: {connector: filesystem, format: csv, path: "{{ env_var('TABLES') }}/orders"}

models:
  shop:
    revenue:
      +materialized: table
      +connector_properties: {connector: filesystem, format: csv, path: "{{ env_var('TABLES') }}/revenue"}
