-- Each query has a line with its name and the types of its result. A second statement is DuckDB's spelling.
CREATE TABLE orders (id BIGINT, customer BIGINT, product INT, region STRING, status STRING, quantity INT, amount DECIMAL(10, 2),
  weight DOUBLE, page STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '2' SECOND)
WITH ('connector' = 'filesystem', 'path' = 'orders.json', 'format' = 'json');
CREATE TABLE customers (id BIGINT, name STRING, segment STRING)
WITH ('connector' = 'filesystem', 'path' = 'customers.json', 'format' = 'json');

-- etl: BIGINT BIGINT STRING DECIMAL(21,2) STRING TIMESTAMP(3)
SELECT id, customer, UPPER(region), amount * quantity, page, ts FROM orders WHERE status <> 'cancelled';

-- filter: BIGINT DECIMAL(10,2)
SELECT id, amount FROM orders WHERE page LIKE '%campaign=7%' AND quantity > 5;

-- few-groups: STRING STRING BIGINT DECIMAL(38,2) DOUBLE
SELECT region, status, COUNT(*), SUM(amount), AVG(weight) FROM orders GROUP BY region, status;

-- distinct: STRING BIGINT
SELECT region, COUNT(DISTINCT product) FROM orders GROUP BY region;

-- two-levels: BIGINT BIGINT
SELECT n, COUNT(*) FROM (SELECT customer, COUNT(*) AS n FROM orders GROUP BY customer) GROUP BY n;

-- top-ten-sums: BIGINT DECIMAL(38,2)
SELECT customer, SUM(amount) AS total FROM orders GROUP BY customer ORDER BY total DESC, customer LIMIT 10;

-- top-three: INT BIGINT DECIMAL(10,2)
SELECT product, id, amount FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY product ORDER BY amount DESC, id) AS n FROM orders) WHERE n <= 3;

-- join: BIGINT STRING DECIMAL(10,2)
SELECT o.id, name, amount FROM orders o JOIN customers c ON customer = c.id WHERE status = 'paid';

-- join-and-sum: STRING DECIMAL(38,2)
SELECT segment, SUM(amount) FROM orders JOIN customers c ON customer = c.id GROUP BY segment;

-- window: TIMESTAMP(3) INT BIGINT DECIMAL(38,2)
SELECT window_start, product, COUNT(*), SUM(amount) FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
GROUP BY window_start, window_end, product;
SELECT date_trunc('minute', ts), product, COUNT(*), SUM(amount) FROM orders GROUP BY ALL;
