SET 'pipeline.name' = 'revenue';
SET 'execution.checkpointing.interval' = '1s';

CREATE TABLE orders (
  customer STRING,
  amount DECIMAL(10, 2),
  ts TIMESTAMP(3),
  WATERMARK FOR ts AS ts - INTERVAL '5' SECOND
) WITH ('connector' = 'filesystem', 'path' = '/shared/orders', 'format' = 'csv', 'csv.header' = 'true',
  'source.monitor-interval' = '1s');

CREATE TABLE revenue (since TIMESTAMP(3), customer STRING, total DECIMAL(12, 2))
WITH ('connector' = 'filesystem', 'path' = '/shared/revenue', 'format' = 'json', 'sink.rolling-policy.rollover-interval' = '1s');

INSERT INTO revenue
SELECT window_start, customer, SUM(amount)
FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
GROUP BY window_start, window_end, customer;
