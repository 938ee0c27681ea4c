-- The PostgreSQL tables of docs/change-capture-tutorial.md.
CREATE TABLE orders (id bigint PRIMARY KEY, customer bigint NOT NULL, total numeric(10, 2));
ALTER TABLE orders REPLICA IDENTITY FULL;
INSERT INTO orders VALUES (1, 1, 10), (2, 1, 20), (3, 2, 5);

CREATE TABLE revenue (customer bigint PRIMARY KEY, total numeric(38, 2));
