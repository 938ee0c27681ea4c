-- Like job.sql, for a job that keeps the plan of an earlier release: version 1 of the planner, and times parsed to milliseconds.
SET 'table.local-time-zone' = 'UTC';

CREATE TABLE all_events (n BIGINT, k AS MOD(n, 3))
WITH ('connector' = 'filesystem', 'path' = '${INPUT}/events',
  'source.monitor-interval' = '100 ms',
  'format' = 'csv');
CREATE VIEW events AS SELECT * FROM all_events WHERE n < 1000;
CREATE VIEW totals AS SELECT k, SUM(n) AS total FROM events GROUP BY k;
CREATE TABLE prices (k BIGINT PRIMARY KEY NOT ENFORCED, price BIGINT, n BIGINT)
WITH ('connector' = 'filesystem', 'path' = '${INPUT}/prices',
  'source.monitor-interval' = '100 ms',
  'format' = 'debezium-json');

CREATE TABLE pairs (a BIGINT, b BIGINT) WITH ('connector' = 'print');
CREATE TABLE events_read_out WITH ('print-identifier' = 'events_read') LIKE pairs;
CREATE TABLE prices_read_out WITH ('print-identifier' = 'prices_read') LIKE pairs;
CREATE TABLE shared_view_out WITH ('print-identifier' = 'shared_view') LIKE pairs;
CREATE TABLE parsed_times_out WITH ('print-identifier' = 'parsed_times') LIKE pairs;

EXECUTE STATEMENT SET BEGIN
INSERT INTO events_read_out SELECT k, n FROM events;
INSERT INTO prices_read_out SELECT k, n FROM prices;
INSERT INTO shared_view_out SELECT a.total, b.total FROM totals a JOIN totals b ON a.k = b.k + 1;
-- The times differ only in their microseconds, so all rows are in one group.
INSERT INTO parsed_times_out SELECT MIN(n), SUM(n) FROM events
  GROUP BY TO_TIMESTAMP_LTZ('2026-01-01 00:00:00.12300' || CAST(k AS STRING), 'yyyy-MM-dd HH:mm:ss.SSSSSS');
END;
