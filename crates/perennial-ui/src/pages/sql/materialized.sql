USE CATALOG cluster;

CREATE OR ALTER TABLE example_orders (customer INT, amount INT) WITH (
  'connector' = 'datagen', 'rows-per-second' = '20',
  'fields.customer.min' = '1', 'fields.customer.max' = '5',
  'fields.amount.min' = '1', 'fields.amount.max' = '100'
);

-- Accepts changes that apply only to later rows, such as a new column.
SET 'execution.state-recovery.ignore-unclaimed-state' = 'true';

-- Add `, SUM(amount) * 2 AS doubled` and run it again: the job is upgraded with its state.
-- DROP MATERIALIZED TABLE example_revenue ends the job.
CREATE OR ALTER MATERIALIZED TABLE example_revenue WITH ('connector' = 'print')
FRESHNESS = INTERVAL '2' SECOND
AS SELECT customer, SUM(amount) AS total FROM example_orders GROUP BY customer;
