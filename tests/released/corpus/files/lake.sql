CREATE CATALOG warehouse WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = '/shared/warehouse');
CREATE TABLE orders (id BIGINT PRIMARY KEY NOT ENFORCED, status STRING) WITH (
  'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'username' = 'etl', 'password' = 'secret',
  'database-name' = 'postgres', 'schema-name' = 'public', 'table-name' = 'orders', 'slot.name' = 'lake',
  'changelog-mode' = 'upsert');

-- The option is an upgrade step of 0.2.0. Release 0.1.5 stores it as a property without effect.
CREATE TABLE warehouse.shop.orders (id BIGINT PRIMARY KEY NOT ENFORCED, status STRING) PARTITIONED BY (status)
WITH ('write.upsert.table-wide-deletes' = 'true');
INSERT INTO warehouse.shop.orders SELECT * FROM orders;
