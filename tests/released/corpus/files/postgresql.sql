CREATE TABLE notes (id INT PRIMARY KEY NOT ENFORCED, body STRING)
WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1/postgres', 'username' = 'etl', 'password' = 'secret', 'table-name' = 'notes');
CREATE TABLE ids (id INT PRIMARY KEY NOT ENFORCED)
WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1/postgres', 'username' = 'etl', 'password' = 'secret', 'table-name' = 'ids');
