-- `0.1.4` was written by that release, which stored only rounded sums, before the ninth row: never replace it.
SET 'parallelism.default' = '1';
CREATE TABLE t (n INT)
WITH ('connector' = 'datagen', 'rows-per-second' = '1', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '20');
CREATE TABLE o (total DOUBLE, mean DOUBLE, spread DOUBLE) WITH ('connector' = 'blackhole');
INSERT INTO o SELECT SUM(v), AVG(v), VAR_POP(v)
FROM (SELECT CASE MAX(n) WHEN 9 THEN 1e30 WHEN 10 THEN CAST('Infinity' AS DOUBLE) ELSE MAX(n) / 4e0 END AS v FROM t GROUP BY MOD(n, 4));
