CREATE TABLE ticks (symbol STRING, price INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts)
WITH ('connector' = 'filesystem', 'path' = 'ticks.csv', 'format' = 'csv');

SELECT * FROM ticks MATCH_RECOGNIZE (
  PARTITION BY symbol
  ORDER BY ts
  MEASURES A.price AS top, LAST(DOWN.price) AS bottom, COUNT(DOWN.price) AS steps, MATCH_ROWTIME() AS ended
  AFTER MATCH SKIP TO LAST UP
  PATTERN (A DOWN+ UP) WITHIN INTERVAL '1' HOUR
  DEFINE
    DOWN AS DOWN.price < COALESCE(LAST(DOWN.price, 1), A.price),
    UP AS UP.price > LAST(DOWN.price)
);
