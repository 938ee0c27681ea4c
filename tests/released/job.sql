-- One query for each stateful SQL operator. The result of each depends on rows from both sides of the savepoint.
-- `write` generates the input, and fills in its directory. Without the lines that monitor the directory, the job ends with its input.
SET 'table.local-time-zone' = 'UTC';

-- Row `n` has the time of `n` seconds. Each `slot` occurs once on each side of the savepoint, so arrival order is deterministic.
CREATE TABLE all_events (n BIGINT, k AS MOD(n, 3), slot AS MOD(n, 25), arrival AS PROCTIME(), ts AS TO_TIMESTAMP_LTZ(n, 0),
  WATERMARK FOR ts AS ts - INTERVAL '5' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${INPUT}/events', 'scan.parallelism' = '1',
  'source.monitor-interval' = '100 ms',
  'format' = 'csv');
-- The last row of each input only advances the watermark past all windows.
CREATE VIEW events AS SELECT * FROM all_events WHERE n < 1000;
CREATE TABLE prices (k BIGINT PRIMARY KEY NOT ENFORCED, price BIGINT, n BIGINT, ts AS TO_TIMESTAMP_LTZ(n, 0),
  WATERMARK FOR ts AS ts - INTERVAL '5' SECOND)
WITH ('connector' = 'filesystem', 'path' = '${INPUT}/prices',
  'source.monitor-interval' = '100 ms',
  'format' = 'debezium-json');
-- A metadata column differs between a row and its retraction, so the planner normalizes this changelog.
CREATE TABLE named_prices (file_name STRING METADATA FROM 'file.name' VIRTUAL) LIKE prices;
CREATE VIEW tumbling AS SELECT * FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '10' SECOND));

CREATE TABLE pairs (a BIGINT, b BIGINT) WITH ('connector' = 'print');
CREATE TABLE events_read_out WITH ('print-identifier' = 'events_read') LIKE pairs;
CREATE TABLE prices_read_out WITH ('print-identifier' = 'prices_read') LIKE pairs;
CREATE TABLE aggregate_out WITH ('print-identifier' = 'aggregate') LIKE pairs;
CREATE TABLE retracting_aggregate_out WITH ('print-identifier' = 'retracting_aggregate') LIKE pairs;
CREATE TABLE tumble_out WITH ('print-identifier' = 'tumble') LIKE pairs;
CREATE TABLE hop_out WITH ('print-identifier' = 'hop') LIKE pairs;
CREATE TABLE cumulate_out WITH ('print-identifier' = 'cumulate') LIKE pairs;
CREATE TABLE session_out WITH ('print-identifier' = 'session') LIKE pairs;
CREATE TABLE attached_window_out WITH ('print-identifier' = 'attached_window') LIKE pairs;
CREATE TABLE over_rows_out WITH ('print-identifier' = 'over_rows') LIKE pairs;
CREATE TABLE over_range_out WITH ('print-identifier' = 'over_range') LIKE pairs;
CREATE TABLE over_unbounded_out WITH ('print-identifier' = 'over_unbounded') LIKE pairs;
CREATE TABLE first_row_out WITH ('print-identifier' = 'first_row') LIKE pairs;
CREATE TABLE last_row_out WITH ('print-identifier' = 'last_row') LIKE pairs;
CREATE TABLE first_arrival_out WITH ('print-identifier' = 'first_arrival') LIKE pairs;
CREATE TABLE last_arrival_out WITH ('print-identifier' = 'last_arrival') LIKE pairs;
CREATE TABLE top_n_out WITH ('print-identifier' = 'top_n') LIKE pairs;
CREATE TABLE window_top_n_out WITH ('print-identifier' = 'window_top_n') LIKE pairs;
CREATE TABLE row_limit_out WITH ('print-identifier' = 'row_limit') LIKE pairs;
CREATE TABLE temporal_sort_out WITH ('print-identifier' = 'temporal_sort') LIKE pairs;
CREATE TABLE outer_join_out WITH ('print-identifier' = 'outer_join') LIKE pairs;
CREATE TABLE semi_join_out WITH ('print-identifier' = 'semi_join') LIKE pairs;
CREATE TABLE anti_join_out WITH ('print-identifier' = 'anti_join') LIKE pairs;
CREATE TABLE interval_join_out WITH ('print-identifier' = 'interval_join') LIKE pairs;
CREATE TABLE window_join_out WITH ('print-identifier' = 'window_join') LIKE pairs;
CREATE TABLE temporal_join_out WITH ('print-identifier' = 'temporal_join') LIKE pairs;
CREATE TABLE normalize_out WITH ('print-identifier' = 'normalize') LIKE pairs;
CREATE TABLE materialize_out (PRIMARY KEY (a) NOT ENFORCED) WITH ('print-identifier' = 'materialize') LIKE pairs;

EXECUTE STATEMENT SET BEGIN
INSERT INTO events_read_out SELECT k, n FROM events;
INSERT INTO prices_read_out SELECT k, n FROM prices;
INSERT INTO aggregate_out SELECT k, SUM(n) + COUNT(*) + MIN(n) + MAX(n) + AVG(n) + COUNT(DISTINCT slot) FROM events GROUP BY k;
INSERT INTO retracting_aggregate_out SELECT MIN(price), SUM(price) + MAX(price) + COUNT(DISTINCT price) FROM prices;
INSERT INTO tumble_out SELECT k, SUM(n) FROM tumbling GROUP BY window_start, window_end, k;
INSERT INTO hop_out SELECT k, SUM(n)
  FROM TABLE(HOP(TABLE events, DESCRIPTOR(ts), INTERVAL '10' SECOND, INTERVAL '20' SECOND)) GROUP BY window_start, window_end, k;
INSERT INTO cumulate_out SELECT k, SUM(n)
  FROM TABLE(CUMULATE(TABLE events, DESCRIPTOR(ts), INTERVAL '10' SECOND, INTERVAL '40' SECOND)) GROUP BY window_start, window_end, k;
INSERT INTO session_out SELECT k, SUM(n) FROM events GROUP BY k, SESSION(ts, INTERVAL '4' SECOND);
INSERT INTO attached_window_out SELECT COUNT(*), MIN(total)
  FROM (SELECT window_start, window_end, window_time, SUM(n) AS total FROM tumbling GROUP BY window_start, window_end, window_time, k)
  GROUP BY window_start, window_end;
INSERT INTO over_rows_out SELECT n, SUM(n) OVER (PARTITION BY k ORDER BY ts ROWS 4 PRECEDING) FROM events;
INSERT INTO over_range_out SELECT n, SUM(n) OVER (PARTITION BY k ORDER BY ts RANGE INTERVAL '12' SECOND PRECEDING) FROM events;
INSERT INTO over_unbounded_out SELECT n, SUM(n) OVER (PARTITION BY slot ORDER BY arrival) FROM events;
INSERT INTO first_row_out SELECT slot, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY slot ORDER BY ts) AS r FROM events) WHERE r = 1;
INSERT INTO last_row_out SELECT k, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS r FROM events) WHERE r = 1;
INSERT INTO first_arrival_out SELECT slot, n
  FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY slot ORDER BY arrival) AS r FROM events) WHERE r = 1;
INSERT INTO last_arrival_out SELECT slot, n
  FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY slot ORDER BY arrival DESC) AS r FROM events) WHERE r = 1;
INSERT INTO top_n_out SELECT r, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY slot DESC, n) AS r FROM events) WHERE r <= 3;
INSERT INTO window_top_n_out SELECT r, n
  FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY n) AS r FROM tumbling) WHERE r <= 2;
INSERT INTO row_limit_out SELECT k, n FROM events WHERE n IN (1, 2, 30, 31) LIMIT 2;
INSERT INTO temporal_sort_out SELECT k, n FROM events ORDER BY ts;
INSERT INTO outer_join_out SELECT a.n, b.n FROM events a FULL JOIN events b ON a.n = b.n + 20;
INSERT INTO semi_join_out SELECT k, n FROM events WHERE n + 20 IN (SELECT n FROM events);
INSERT INTO anti_join_out SELECT k, n FROM events a WHERE NOT EXISTS (SELECT * FROM events b WHERE b.n = a.n + 20);
INSERT INTO interval_join_out SELECT a.n, b.n
  FROM events a LEFT JOIN events b ON a.k = b.k AND b.ts BETWEEN a.ts + INTERVAL '1' SECOND AND a.ts + INTERVAL '7' SECOND;
INSERT INTO window_join_out SELECT a.n, b.n
  FROM tumbling a JOIN tumbling b ON a.k = b.k AND a.n < b.n AND a.window_start = b.window_start AND a.window_end = b.window_end;
INSERT INTO temporal_join_out SELECT e.n, p.price FROM events e JOIN prices FOR SYSTEM_TIME AS OF e.ts p ON e.k = p.k;
INSERT INTO normalize_out SELECT MAX(CAST(file_name AS BIGINT)), SUM(price) FROM named_prices;
INSERT INTO materialize_out SELECT MOD(k, 2), price FROM prices;
END;
