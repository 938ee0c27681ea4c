-- One query for each kind of state. `savepoint` was written by this job with version 1 of the state format: never replace it.
SET 'table.local-time-zone' = 'UTC';
CREATE TABLE t (n BIGINT, k AS MOD(n, 2), ts AS TO_TIMESTAMP_LTZ(n, 0), WATERMARK FOR ts AS ts - INTERVAL '2' SECOND)
WITH ('connector' = 'datagen', 'rows-per-second' = '2', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '100000');
CREATE TABLE o (n BIGINT) WITH ('connector' = 'blackhole');
CREATE VIEW latest AS SELECT k, n, ts FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS r FROM t) WHERE r = 1;
CREATE VIEW hourly AS SELECT * FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR));
EXECUTE STATEMENT SET BEGIN
INSERT INTO o SELECT SUM(n) + MAX(n) + COUNT(DISTINCT n) FROM latest;
INSERT INTO o SELECT AVG(n * 2) FROM hourly GROUP BY window_start, window_end, k;
INSERT INTO o SELECT COUNT(*) FROM t GROUP BY SESSION(ts, INTERVAL '1' MINUTE);
INSERT INTO o SELECT SUM(n) OVER (ORDER BY ts ROWS 2 PRECEDING) FROM t;
INSERT INTO o SELECT n FROM t ORDER BY n DESC LIMIT 2;
INSERT INTO o SELECT b.n FROM t a LEFT JOIN t b ON a.n = b.k;
INSERT INTO o SELECT b.n FROM t a JOIN t b ON a.k = b.k AND a.ts BETWEEN b.ts AND b.ts + INTERVAL '3' SECOND;
INSERT INTO o SELECT b.n FROM hourly a JOIN hourly b ON a.n = b.n AND a.window_start = b.window_start AND a.window_end = b.window_end;
INSERT INTO o SELECT b.n FROM t a JOIN latest FOR SYSTEM_TIME AS OF a.ts b ON a.k = b.k;
END;
