CREATE TABLE revenue (customer BIGINT, total DECIMAL(20, 2), PRIMARY KEY (customer) NOT ENFORCED) WITH (
  'connector' = 'jdbc', 'url' = 'jdbc:mysql://127.0.0.1:3306/shop', 'table-name' = 'revenue',
  'username' = 'etl', 'password' = 'secret');
CREATE TABLE orders (id BIGINT, customer BIGINT, total DECIMAL(10, 2), PRIMARY KEY (id) NOT ENFORCED) WITH (
  'connector' = 'mysql-cdc', 'hostname' = '127.0.0.1', 'username' = 'etl', 'password' = 'secret',
  'database-name' = 'shop', 'table-name' = 'orders');
