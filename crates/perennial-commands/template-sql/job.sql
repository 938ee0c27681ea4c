CREATE TABLE visits (
  id INT,
  url AS 'https://site' || CAST(id % 3 AS STRING) || '.example/shop/page' || CAST(id % 2 AS STRING)
) WITH ('connector' = 'datagen', 'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '600');

CREATE TABLE counts (site STRING, segment STRING, visits BIGINT) WITH ('connector' = 'print');

INSERT INTO counts
SELECT domain(url), segment, COUNT(*)
FROM visits, LATERAL TABLE(segments(url)) AS s (segment)
GROUP BY domain(url), segment;
