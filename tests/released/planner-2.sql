-- Like job.sql, for the operators, aggregates and plans that came with version 2 of the planner.
CREATE TABLE all_events (n BIGINT, k AS MOD(n, 3), slot AS MOD(n, 25))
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
CREATE TABLE rank_out WITH ('print-identifier' = 'rank') LIKE pairs;
CREATE TABLE dense_rank_out WITH ('print-identifier' = 'dense_rank') LIKE pairs;
CREATE TABLE over_any_order_out WITH ('print-identifier' = 'over_any_order') LIKE pairs;
CREATE TABLE over_updates_out WITH ('print-identifier' = 'over_updates') LIKE pairs;
CREATE TABLE array_agg_out WITH ('print-identifier' = 'array_agg') LIKE pairs;
CREATE TABLE json_agg_out WITH ('print-identifier' = 'json_agg') LIKE pairs;
CREATE TABLE above_average_out WITH ('print-identifier' = 'above_average') LIKE pairs;
CREATE TABLE shared_view_out WITH ('print-identifier' = 'shared_view') LIKE pairs;
CREATE TABLE reordered_join_out WITH ('print-identifier' = 'reordered_join') LIKE pairs;

EXECUTE STATEMENT SET BEGIN
INSERT INTO events_read_out SELECT k, n FROM events;
INSERT INTO prices_read_out SELECT k, n FROM prices;
INSERT INTO rank_out SELECT r, n FROM (SELECT *, RANK() OVER (PARTITION BY k ORDER BY MOD(n, 5)) AS r FROM events) WHERE r <= 6;
INSERT INTO dense_rank_out SELECT r, n FROM (SELECT *, DENSE_RANK() OVER (ORDER BY slot DESC) AS r FROM events) WHERE r <= 3;
INSERT INTO over_any_order_out SELECT n, SUM(n) OVER (PARTITION BY k ORDER BY slot, n ROWS 2 PRECEDING) FROM events;
INSERT INTO over_updates_out SELECT k, SUM(price) OVER (ORDER BY price) FROM prices;
INSERT INTO array_agg_out SELECT k, CARDINALITY(ARRAY_AGG(n)) + ARRAY_MIN(ARRAY_AGG(n)) FROM events GROUP BY k;
INSERT INTO json_agg_out SELECT CHAR_LENGTH(JSON_ARRAYAGG(n)), CHAR_LENGTH(JSON_OBJECTAGG(KEY CAST(n AS STRING) VALUE k)) FROM events;
INSERT INTO above_average_out SELECT k, n FROM events WHERE n > (SELECT AVG(n) - 5 FROM events);
INSERT INTO shared_view_out SELECT a.total, b.total FROM totals a JOIN totals b ON a.k = b.k + 1;
INSERT INTO reordered_join_out SELECT a.n, p.price FROM events a, prices p, events b WHERE a.n = b.n + 20 AND b.k = p.k;
END;
