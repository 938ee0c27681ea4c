USE CATALOG cluster;
ALTER MATERIALIZED TABLE revenue REBUILD CASCADE
  AS SELECT customer, MAX(total) AS total FROM orders GROUP BY customer;
