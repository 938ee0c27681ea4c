SELECT customer, SUM(amount) AS total FROM orders GROUP BY customer;
