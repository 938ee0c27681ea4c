version: 2

seeds:
  - name: orders
    columns:
      - name: id
        tests: [unique, not_null]
      - name: customer
        tests:
          - relationships: {to: ref('revenue'), field: customer}
          - unique: {tags: [violated]}

models:
  - name: revenue
    columns:
      - name: customer
        tests: [unique]
  - name: large_customers
    columns:
      - name: customer
        tests:
          - accepted_values: {values: [ann]}
