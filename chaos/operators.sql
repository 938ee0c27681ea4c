-- A workload with SQL's stateful operators, whose final table does not depend on the order of arrival:
--   perennial chaos explore --job chaos/operators.sql
CREATE TABLE events (
  id BIGINT,
  account AS MOD(id * 7919, 503),
  amount AS MOD(id * 104729, 1009),
  ts AS TO_TIMESTAMP_LTZ(id * 100, 3),
  WATERMARK FOR ts AS ts - INTERVAL '1' SECOND
) WITH ('connector' = 'datagen', 'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '20000');

CREATE TABLE results (operator STRING, k BIGINT, v BIGINT, PRIMARY KEY (operator, k) NOT ENFORCED)
WITH ('connector' = 'blackhole');

CREATE VIEW totals AS SELECT account, SUM(amount) AS total, COUNT(DISTINCT amount) AS amounts FROM events GROUP BY account;

CREATE VIEW latest AS SELECT account, amount
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY account ORDER BY ts DESC) AS n FROM events) WHERE n = 1;

-- The sums show any row that an operator loses or repeats.
INSERT INTO results SELECT operator, MOD(k, 50), SUM(v + 1) FROM (
  SELECT 'join' AS operator, t.account AS k, total + amounts + COALESCE(l.amount, 0) AS v
  FROM totals t LEFT JOIN latest l ON t.account = l.amount
  UNION ALL
  SELECT 'top-n', account, id * n
  FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY account ORDER BY amount, id) AS n FROM events) WHERE n <= 3
  UNION ALL
  SELECT 'hop', account, MAX(amount) + COUNT(*)
  FROM HOP(TABLE events, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '3' MINUTE) GROUP BY account, window_start, window_end
  UNION ALL
  SELECT 'session', account, COUNT(*) FROM events WHERE amount < 700 GROUP BY account, SESSION(ts, INTERVAL '1' MINUTE)
  UNION ALL
  SELECT 'over', account, SUM(amount) OVER (PARTITION BY account ORDER BY ts ROWS BETWEEN 2 PRECEDING AND CURRENT ROW) FROM events
  UNION ALL
  SELECT 'interval', a.account, COALESCE(b.id, 0)
  FROM events a LEFT JOIN events b ON a.account = b.amount AND b.ts BETWEEN a.ts AND a.ts + INTERVAL '1' MINUTE
) GROUP BY operator, MOD(k, 50);
