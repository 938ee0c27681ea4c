SET 'execution.checkpointing.interval' = '1 min';
CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = 'http://127.0.0.1:8181');
CREATE TABLE clicks (page STRING, ts TIMESTAMP_LTZ(3)) WITH ('connector' = 'datagen', 'rows-per-second' = '100');

CREATE TABLE lake.shop.clicks (page STRING, ts TIMESTAMP_LTZ(3)) WITH ('partitioning' = 'day(ts), bucket(4, page)');
EXPLAIN INSERT INTO lake.shop.clicks SELECT * FROM clicks;
