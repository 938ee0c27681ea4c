CREATE TABLE orders (customer INT, amount INT) WITH (
  'connector' = 'datagen', 'rows-per-second' = '20',
  'fields.customer.min' = '1', 'fields.customer.max' = '5',
  'fields.amount.min' = '1', 'fields.amount.max' = '100'
);

SELECT customer, COUNT(*) AS orders, SUM(amount) AS total
FROM orders
GROUP BY customer;
