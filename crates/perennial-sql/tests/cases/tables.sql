-- Ordinary values, negative ones, edge cases and nulls.
CREATE TABLE samples (id INT, i INT, b BIGINT, f FLOAT, d DOUBLE, p DECIMAL(7, 3), q DECIMAL(4, 2), ok BOOLEAN,
  s STRING, num STRING, ts TIMESTAMP(3), ms BIGINT, dt DATE, tm TIME, a ARRAY<INT>, m MAP<STRING, INT>,
  r ROW<n INT, s STRING>, doc STRING, ltz AS TO_TIMESTAMP_LTZ(ms, 3))
WITH ('connector' = 'filesystem', 'path' = '${DATA}/samples.json', 'format' = 'json');

-- Out of order, but never late.
CREATE TABLE orders (id INT, customer STRING, product INT, qty INT, amount DECIMAL(6, 2), ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '15' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${DATA}/orders.csv', 'format' = 'csv', 'csv.null-literal' = '');

-- Some are exactly 10 or 20 seconds after an order.
CREATE TABLE payments (id INT, customer STRING, paid INT, ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '15' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${DATA}/payments.csv', 'format' = 'csv', 'csv.null-literal' = '');

-- Has late rows. Each value is another power of two, so a sum shows which rows it includes.
CREATE TABLE late (id INT, k STRING, v INT, ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '2' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${DATA}/late.csv', 'format' = 'csv', 'csv.null-literal' = '');

-- Inserts, updates and deletes.
CREATE TABLE products (id INT, category STRING, price INT, PRIMARY KEY (id) NOT ENFORCED)
WITH ('connector' = 'filesystem', 'path' = '${DATA}/products.json', 'format' = 'debezium-json');

-- A versioned table.
CREATE TABLE rates (product INT PRIMARY KEY NOT ENFORCED, rate INT, ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '59' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${DATA}/rates.json', 'format' = 'debezium-json');

-- Out of order, but never late. The ids ascend with time, and a symbol has one row at a time.
CREATE TABLE ticks (id INT, symbol STRING, price INT, volume INT, ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '8' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${DATA}/ticks.csv', 'format' = 'csv', 'csv.null-literal' = '');

-- The same rows, of which some are now late.
CREATE TABLE late_ticks (id INT, symbol STRING, price INT, volume INT, ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '2' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${DATA}/ticks.csv', 'format' = 'csv', 'csv.null-literal' = '');
