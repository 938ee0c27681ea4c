CREATE TABLE clicks (page INT) WITH ('connector' = 'datagen', 'fields.page.min' = '1', 'fields.page.max' = '100');
CREATE TABLE pages (page INT PRIMARY KEY NOT ENFORCED, clicks BIGINT)
  WITH ('connector' = 'opensearch', 'hosts' = 'http://127.0.0.1:9200', 'index' = 'pages');
EXPLAIN INSERT INTO pages SELECT page, COUNT(*) FROM clicks GROUP BY page;
