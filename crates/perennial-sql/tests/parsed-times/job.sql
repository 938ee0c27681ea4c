-- Each directory has the savepoint with which that release stopped this job.
-- Both were taken in the time zone Etc/UTC.
CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1',
  'fields.n.kind' = 'sequence', 'fields.n.start' = '100', 'fields.n.end' = '299');
CREATE TABLE o (n BIGINT) WITH ('connector' = 'blackhole');
INSERT INTO o SELECT COUNT(*) FROM t
GROUP BY TO_TIMESTAMP_LTZ('2026-01-01 00:00:00.123' || CAST(n AS STRING), 'yyyy-MM-dd HH:mm:ss.SSSSSS');
