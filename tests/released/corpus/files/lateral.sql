CREATE VIEW customers (id, name) AS VALUES ('ann', 'Ann'), ('eve', 'Eve');

SELECT c.name, o.amount FROM customers c LEFT JOIN LATERAL (
  SELECT amount FROM orders WHERE customer = c.id ORDER BY amount DESC LIMIT 3
) o ON TRUE;
