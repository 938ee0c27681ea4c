SELECT customer, COUNT(*) AS purchases, SUM(amount) AS total FROM {{ ref('orders') }} GROUP BY customer
