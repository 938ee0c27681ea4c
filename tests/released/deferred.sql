-- The divisor is 0 until the last row has arrived, so the job holds a deferred error from its first result on.
CREATE TABLE numbers (n BIGINT)
WITH ('connector' = 'datagen', 'rows-per-second' = '${RATE}', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '3000');
CREATE TABLE quotient (n BIGINT) WITH ('connector' = 'print', 'print-identifier' = 'quotient');
INSERT INTO quotient SELECT SUM(n) / (COUNT(*) / 3000) FROM numbers;
