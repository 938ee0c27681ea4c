CREATE TABLE orders (customer STRING, amount DECIMAL(10, 2))
WITH ('connector' = 'filesystem', 'path' = 'orders.csv', 'format' = 'csv', 'csv.header' = 'true');
CREATE TABLE numbers (n INT) WITH ('connector' = 'filesystem', 'path' = '/shared/numbers', 'format' = 'csv');
CREATE TABLE documents (n INT) WITH ('connector' = 'filesystem', 'path' = '/shared/documents', 'format' = 'json');
