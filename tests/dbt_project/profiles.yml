config:
  send_anonymous_usage_stats: false
shop:
  target: test
  outputs:
    test:
      type: flink
      host: 127.0.0.1
      port: "{{ env_var('GATEWAY_PORT') | as_number }}"
      session_name: shop
      database: default_catalog
      schema: default_database
