-- Each query has a line with its name and the types of its result. A second statement is DuckDB's spelling.
CREATE TABLE orders (id BIGINT, customer BIGINT, product INT, region STRING, status STRING, quantity INT, amount DECIMAL(10, 2),
  weight DOUBLE, page STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '2' SECOND)
WITH ('connector' = 'filesystem', 'path' = 'orders.json', 'format' = 'json');
CREATE TABLE customers (id BIGINT, name STRING, segment STRING)
WITH ('connector' = 'filesystem', 'path' = 'customers.json', 'format' = 'json');
CREATE TABLE visits (visitor STRING, country STRING, page STRING, referrer STRING, bytes BIGINT, millis INT, ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '2' SECOND)
WITH ('connector' = 'filesystem', 'path' = 'visits.json', 'format' = 'json');
CREATE TABLE visitors (visitor STRING, tariff STRING)
WITH ('connector' = 'filesystem', 'path' = 'visitors.json', 'format' = 'json');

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

-- string-groups: STRING BIGINT BIGINT INT
SELECT visitor, COUNT(*), SUM(bytes), MAX(millis) FROM visits GROUP BY visitor;

-- string-distinct: STRING BIGINT
SELECT country, COUNT(DISTINCT visitor) FROM visits GROUP BY country;

-- string-top-ten: STRING BIGINT
SELECT visitor, SUM(bytes) AS total FROM visits GROUP BY visitor ORDER BY total DESC, visitor LIMIT 10;

-- string-join: STRING BIGINT BIGINT
SELECT tariff, COUNT(*), SUM(bytes) FROM visits v JOIN visitors w ON v.visitor = w.visitor GROUP BY tariff;

-- string-window: TIMESTAMP(3) STRING BIGINT BIGINT
SELECT window_start, visitor, COUNT(*), SUM(bytes) FROM TABLE(TUMBLE(TABLE visits, DESCRIPTOR(ts), INTERVAL '10' MINUTE))
GROUP BY window_start, window_end, visitor;
SELECT time_bucket(INTERVAL 10 MINUTE, ts), visitor, COUNT(*), SUM(bytes) FROM visits GROUP BY ALL;
