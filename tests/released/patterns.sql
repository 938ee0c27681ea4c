-- Like job.sql, for partial matches, exact sums and parsed times.
SET 'table.local-time-zone' = 'UTC';

CREATE TABLE all_events (n BIGINT, k AS MOD(n, 3), ts AS TO_TIMESTAMP_LTZ(n, 0), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${INPUT}/events', 'scan.parallelism' = '1',
  'source.monitor-interval' = '100 ms',
  'format' = 'csv');
CREATE VIEW events AS SELECT * FROM all_events WHERE n < 1000;
CREATE TABLE prices (k BIGINT PRIMARY KEY NOT ENFORCED, price BIGINT, n BIGINT)
WITH ('connector' = 'filesystem', 'path' = '${INPUT}/prices',
  'source.monitor-interval' = '100 ms',
  'format' = 'debezium-json');
-- The second half of the input retracts the prices 120 and 101. A rounded sum has lost the other terms by then.
CREATE VIEW terms AS SELECT
  CASE price WHEN 120 THEN 1e30 ELSE price / 4e0 END AS huge,
  CASE price WHEN 101 THEN CAST('Infinity' AS DOUBLE) ELSE price / 4e0 END AS infinite
FROM prices;

CREATE TABLE pairs (a BIGINT, b BIGINT) WITH ('connector' = 'print');
CREATE TABLE events_read_out WITH ('print-identifier' = 'events_read') LIKE pairs;
CREATE TABLE prices_read_out WITH ('print-identifier' = 'prices_read') LIKE pairs;
CREATE TABLE greedy_match_out WITH ('print-identifier' = 'greedy_match') LIKE pairs;
CREATE TABLE timed_match_out WITH ('print-identifier' = 'timed_match') LIKE pairs;
CREATE TABLE parsed_times_out WITH ('print-identifier' = 'parsed_times') LIKE pairs;
CREATE TABLE exact_sums_out (total DOUBLE, spread DOUBLE, mean DOUBLE) WITH ('connector' = 'print', 'print-identifier' = 'exact_sums');

EXECUTE STATEMENT SET BEGIN
INSERT INTO events_read_out SELECT k, n FROM events;
INSERT INTO prices_read_out SELECT k, n FROM prices;
INSERT INTO greedy_match_out SELECT first_n, total FROM events MATCH_RECOGNIZE (
  PARTITION BY k ORDER BY ts MEASURES A.n AS first_n, SUM(B.n) + COUNT(B.n) + LAST(B.n, 6) + C.n AS total
  PATTERN (A B+ C) DEFINE A AS A.n < 10, B AS B.n < 40, C AS C.n >= 40);
-- The partial matches that begin before row 13 time out.
INSERT INTO timed_match_out SELECT first_n, total FROM events MATCH_RECOGNIZE (
  ORDER BY ts MEASURES A.n AS first_n, SUM(B.n) AS total AFTER MATCH SKIP PAST LAST ROW
  PATTERN (A B*? C) WITHIN INTERVAL '18' SECOND DEFINE C AS C.n = 30);
INSERT INTO parsed_times_out SELECT MIN(n), SUM(n) FROM events
  GROUP BY TO_TIMESTAMP_LTZ('2026-01-01 00:00:00.12300' || CAST(k AS STRING), 'yyyy-MM-dd HH:mm:ss.SSSSSS');
INSERT INTO exact_sums_out SELECT SUM(huge), VAR_POP(huge), AVG(infinite) FROM terms;
END;
