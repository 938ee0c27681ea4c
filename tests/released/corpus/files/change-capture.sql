CREATE TABLE orders (id BIGINT, customer STRING, total DECIMAL(10, 2), PRIMARY KEY (id) NOT ENFORCED) WITH (
  'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'username' = 'etl', 'password' = 'secret',
  'database-name' = 'shop', 'table-name' = 'orders', 'slot.name' = 'orders');
