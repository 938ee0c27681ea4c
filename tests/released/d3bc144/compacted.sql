CREATE TABLE numbers (n BIGINT)
WITH ('connector' = 'filesystem', 'path' = '/proc/self/cwd/input', 'format' = 'csv', 'source.monitor-interval' = '100 ms');
CREATE TABLE counts (n BIGINT, occurrences BIGINT) WITH ('connector' = 'print');
INSERT INTO counts SELECT MIN(n), COUNT(*) FROM numbers GROUP BY RPAD(CAST(n AS STRING), 1000, '.');
