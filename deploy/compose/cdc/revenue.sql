-- The job of docs/change-capture-tutorial.md.
SET 'execution.checkpointing.interval' = '1 s';

CREATE TABLE orders (id BIGINT, customer BIGINT, total DECIMAL(10, 2), PRIMARY KEY (id) NOT ENFORCED) WITH (
  'connector' = 'postgres-cdc', 'hostname' = 'postgres', 'username' = 'postgres', 'password' = 'tutorial',
  'database-name' = 'postgres', 'table-name' = 'orders', 'slot.name' = 'orders');

CREATE TABLE revenue (customer BIGINT, total DECIMAL(38, 2), PRIMARY KEY (customer) NOT ENFORCED) WITH (
  'connector' = 'jdbc', 'url' = 'jdbc:postgresql://postgres/postgres', 'username' = 'postgres', 'password' = 'tutorial',
  'table-name' = 'revenue');

INSERT INTO revenue SELECT customer, SUM(total) FROM orders GROUP BY customer;
