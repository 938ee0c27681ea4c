USE CATALOG cluster;
CREATE CONNECTION shop WITH ('url' = 'jdbc:postgresql://127.0.0.1/postgres', 'username' = 'etl', 'password' = 'secret');
CREATE TABLE orders (customer BIGINT, total DECIMAL(10, 2)) WITH ('connector' = 'datagen', 'rows-per-second' = '10');

CREATE OR ALTER MATERIALIZED TABLE revenue (PRIMARY KEY (customer) NOT ENFORCED) USING CONNECTION shop
  WITH ('connector' = 'jdbc', 'table-name' = 'revenue') FRESHNESS = INTERVAL '1' SECOND
  AS SELECT customer, SUM(total) AS total FROM orders GROUP BY customer;
