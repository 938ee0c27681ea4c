-- One query for each operator of batch mode. They emit nothing until the input ends.
SET 'execution.runtime-mode' = 'batch';

CREATE TABLE numbers (n BIGINT)
WITH ('connector' = 'datagen', 'rows-per-second' = '${RATE}', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '3000');

CREATE TABLE pairs (a BIGINT, b BIGINT) WITH ('connector' = 'print');
CREATE TABLE aggregate_out WITH ('print-identifier' = 'aggregate') LIKE pairs;
CREATE TABLE sort_out WITH ('print-identifier' = 'sort') LIKE pairs;
CREATE TABLE final_rows_out WITH ('print-identifier' = 'final_rows') LIKE pairs;

EXECUTE STATEMENT SET BEGIN
INSERT INTO aggregate_out SELECT MOD(n, 200), SUM(n) FROM numbers GROUP BY MOD(n, 200);
INSERT INTO sort_out SELECT MOD(n, 7), n FROM numbers ORDER BY MOD(n, 7) DESC, n OFFSET 10 ROWS;
-- Each number up to 100 is in the result until its partner arrives near the end of the input.
INSERT INTO final_rows_out SELECT MOD(a.n, 50), b.n FROM (SELECT n FROM numbers WHERE n <= 300) a
  LEFT JOIN (SELECT n FROM numbers WHERE n > 2900) b ON a.n = b.n - 2900;
END;
