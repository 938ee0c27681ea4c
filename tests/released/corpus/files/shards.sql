CREATE TABLE orders (id BIGINT, total DECIMAL(10, 2), shard STRING METADATA FROM 'table_name' VIRTUAL, PRIMARY KEY (shard, id) NOT ENFORCED) WITH (
  'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'username' = 'etl', 'password' = 'secret',
  'database-name' = 'postgres', 'table-name' = 'orders_[0-9]+', 'slot.name' = 'shop');
