CREATE TABLE orders (customer INT, amount INT, ts AS PROCTIME()) WITH (
  'connector' = 'datagen', 'rows-per-second' = '20',
  'fields.customer.min' = '1', 'fields.customer.max' = '5',
  'fields.amount.min' = '1', 'fields.amount.max' = '100'
);

SELECT window_start, COUNT(*) AS orders, MAX(amount) AS largest
FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(ts), INTERVAL '2' SECOND))
GROUP BY window_start, window_end;
