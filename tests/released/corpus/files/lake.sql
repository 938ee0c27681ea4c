CREATE CATALOG warehouse WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = '/shared/warehouse');
CREATE TABLE orders (id BIGINT PRIMARY KEY NOT ENFORCED, status STRING) WITH (
  'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'username' = 'etl', 'password' = 'secret',
  'database-name' = 'postgres', 'schema-name' = 'public', 'table-name' = 'orders', 'slot.name' = 'lake',
  'changelog-mode' = 'upsert');

CREATE TABLE warehouse.shop.orders (id BIGINT PRIMARY KEY NOT ENFORCED, status STRING) PARTITIONED BY (status);
INSERT INTO warehouse.shop.orders SELECT * FROM orders;
