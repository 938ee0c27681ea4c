SET 'execution.runtime-mode' = 'batch';
SELECT customer, SUM(amount) AS total FROM orders GROUP BY customer ORDER BY total DESC;
