-- Nexmark's queries, for both engines. Each has a line with its name and the types of its result.
CREATE TABLE events (
  person ROW<id BIGINT, name STRING, email_address STRING, credit_card STRING, city STRING, state STRING, date_time BIGINT, extra STRING>,
  auction ROW<id BIGINT, item_name STRING, description STRING, initial_bid BIGINT, reserve BIGINT, date_time BIGINT, expires BIGINT,
    seller BIGINT, category BIGINT, extra STRING>,
  bid ROW<auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, date_time BIGINT, extra STRING>,
  ts AS TO_TIMESTAMP_LTZ(CASE WHEN bid IS NOT NULL THEN bid.date_time WHEN auction IS NOT NULL THEN auction.date_time ELSE person.date_time END, 3),
  WATERMARK FOR ts AS ts - INTERVAL '4' SECOND
) WITH ('connector' = 'kafka', 'topic' = '{topic}', 'properties.bootstrap.servers' = '{brokers}', 'format' = 'json',
  'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset');
CREATE TABLE side_input (id BIGINT, label STRING) WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://{database}?sslmode=disable', 'table-name' = 'side_input',
  'username' = 'postgres', 'password' = 'secret', 'lookup.cache' = 'PARTIAL', 'lookup.partial-cache.max-rows' = '20000');
CREATE VIEW persons AS SELECT person.id, person.name, person.city, person.state, ts FROM events WHERE person.id IS NOT NULL;
CREATE VIEW auctions AS SELECT auction.id, auction.item_name, auction.description, auction.reserve, auction.date_time, auction.expires,
  auction.seller, auction.category, auction.extra, ts FROM events WHERE auction.id IS NOT NULL;
CREATE VIEW bids AS SELECT bid.auction, bid.bidder, bid.price, bid.channel, bid.url, bid.date_time, bid.extra, ts
  FROM events WHERE bid.auction IS NOT NULL;

-- q0: BIGINT BIGINT BIGINT TIMESTAMP_LTZ(3) STRING
SELECT auction, bidder, price, ts, extra FROM bids;

-- q1: BIGINT BIGINT DECIMAL(23,3) TIMESTAMP_LTZ(3) STRING
SELECT auction, bidder, price * 0.908, ts, extra FROM bids;

-- q2: BIGINT BIGINT
SELECT auction, price FROM bids WHERE MOD(auction, 123) = 0;

-- q3: STRING STRING STRING BIGINT
SELECT name, city, state, a.id FROM auctions a JOIN persons p ON seller = p.id WHERE category = 10 AND state IN ('OR', 'ID', 'CA');

-- q4: BIGINT BIGINT
SELECT category, AVG(winning) FROM (
  SELECT category, MAX(price) AS winning FROM auctions a JOIN bids b ON id = auction AND b.date_time BETWEEN a.date_time AND expires
  GROUP BY id, category)
GROUP BY category;

-- q5: BIGINT BIGINT
WITH counts AS (
  SELECT auction, COUNT(*) AS n, window_start, window_end
  FROM TABLE(HOP(TABLE bids, DESCRIPTOR(ts), INTERVAL '2' SECOND, INTERVAL '10' SECOND)) GROUP BY auction, window_start, window_end)
SELECT auction, n FROM counts c JOIN (SELECT MAX(n) AS most, window_start, window_end FROM counts GROUP BY window_start, window_end) m
ON c.window_start = m.window_start AND c.window_end = m.window_end AND n >= most;

-- q6: BIGINT BIGINT
SELECT seller, AVG(price) OVER (PARTITION BY seller ORDER BY date_time ROWS BETWEEN 10 PRECEDING AND CURRENT ROW) FROM (
  SELECT seller, price, b.date_time, ROW_NUMBER() OVER (PARTITION BY id, seller ORDER BY price DESC) AS place
  FROM auctions a JOIN bids b ON id = auction AND b.date_time BETWEEN a.date_time AND expires)
WHERE place = 1;

-- q7: BIGINT BIGINT BIGINT BIGINT STRING
SELECT auction, price, bidder, date_time, extra FROM bids JOIN (
  SELECT MAX(price) AS highest, window_time FROM TABLE(TUMBLE(TABLE bids, DESCRIPTOR(ts), INTERVAL '10' SECOND))
  GROUP BY window_start, window_end, window_time)
ON price = highest AND ts BETWEEN window_time - INTERVAL '10' SECOND AND window_time;

-- q8: BIGINT STRING TIMESTAMP(3)
SELECT id, name, p.window_start FROM (
  SELECT id, name, window_start, window_end FROM TABLE(TUMBLE(TABLE persons, DESCRIPTOR(ts), INTERVAL '10' SECOND))
  GROUP BY id, name, window_start, window_end) p
JOIN (
  SELECT seller, window_start, window_end FROM TABLE(TUMBLE(TABLE auctions, DESCRIPTOR(ts), INTERVAL '10' SECOND))
  GROUP BY seller, window_start, window_end) a
ON id = seller AND p.window_start = a.window_start AND p.window_end = a.window_end;

-- q9: BIGINT STRING STRING BIGINT BIGINT BIGINT STRING
SELECT id, item_name, description, seller, bidder, price, extra FROM (
  SELECT id, item_name, description, seller, bidder, price, b.extra,
    ROW_NUMBER() OVER (PARTITION BY id ORDER BY price DESC) AS place -- with a second sort key, Flink 2.2 retracts nothing
  FROM auctions a JOIN bids b ON id = auction AND b.date_time BETWEEN a.date_time AND expires)
WHERE place = 1;

-- q10: BIGINT BIGINT BIGINT STRING STRING STRING
SELECT auction, bidder, price, extra, DATE_FORMAT(ts, 'yyyy-MM-dd'), DATE_FORMAT(ts, 'HH:mm') FROM bids;

-- q11: BIGINT BIGINT TIMESTAMP(3) TIMESTAMP(3)
SELECT bidder, COUNT(*), SESSION_START(ts, INTERVAL '10' SECOND), SESSION_END(ts, INTERVAL '10' SECOND)
FROM bids GROUP BY bidder, SESSION(ts, INTERVAL '10' SECOND);

-- q12: BIGINT BIGINT TIMESTAMP(3) TIMESTAMP(3)
WITH arrivals AS (SELECT bidder, PROCTIME() AS arrival FROM bids)
SELECT bidder, COUNT(*), window_start, window_end FROM TABLE(TUMBLE(TABLE arrivals, DESCRIPTOR(arrival), INTERVAL '10' SECOND))
GROUP BY bidder, window_start, window_end;

-- q13: BIGINT BIGINT BIGINT BIGINT STRING
SELECT auction, bidder, price, date_time, label FROM (SELECT *, PROCTIME() AS arrival FROM bids) b
JOIN side_input FOR SYSTEM_TIME AS OF b.arrival AS s ON MOD(auction, 10000) = s.id;

-- q14: BIGINT BIGINT DECIMAL(23,3) STRING STRING INT
SELECT auction, bidder, price * 0.908, CASE WHEN HOUR(ts) BETWEEN 8 AND 18 THEN 'day' WHEN HOUR(ts) NOT BETWEEN 7 AND 19 THEN 'off' END,
  extra, CHAR_LENGTH(extra) - CHAR_LENGTH(REPLACE(extra, 'c', ''))
FROM bids WHERE price * 0.908 > 1000000 AND price * 0.908 < 50000000;

-- q15: STRING BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT
SELECT DATE_FORMAT(ts, 'yyyy-MM-dd'), COUNT(*), COUNT(*) FILTER (WHERE price < 10000), COUNT(*) FILTER (WHERE price >= 1000000),
  COUNT(DISTINCT bidder), COUNT(DISTINCT bidder) FILTER (WHERE price < 10000), COUNT(DISTINCT bidder) FILTER (WHERE price >= 1000000),
  COUNT(DISTINCT auction), COUNT(DISTINCT auction) FILTER (WHERE price < 10000), COUNT(DISTINCT auction) FILTER (WHERE price >= 1000000)
FROM bids GROUP BY DATE_FORMAT(ts, 'yyyy-MM-dd');

-- q16: STRING STRING STRING BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT
SELECT channel, DATE_FORMAT(ts, 'yyyy-MM-dd'), MAX(DATE_FORMAT(ts, 'HH:mm')),
  COUNT(*), COUNT(*) FILTER (WHERE price < 10000), COUNT(*) FILTER (WHERE price >= 1000000),
  COUNT(DISTINCT bidder), COUNT(DISTINCT bidder) FILTER (WHERE price < 10000), COUNT(DISTINCT bidder) FILTER (WHERE price >= 1000000),
  COUNT(DISTINCT auction), COUNT(DISTINCT auction) FILTER (WHERE price < 10000), COUNT(DISTINCT auction) FILTER (WHERE price >= 1000000)
FROM bids GROUP BY channel, DATE_FORMAT(ts, 'yyyy-MM-dd');

-- q17: BIGINT STRING BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT BIGINT
SELECT auction, DATE_FORMAT(ts, 'yyyy-MM-dd'), COUNT(*), COUNT(*) FILTER (WHERE price < 10000), COUNT(*) FILTER (WHERE price >= 1000000),
  MIN(price), MAX(price), AVG(price), SUM(price)
FROM bids GROUP BY auction, DATE_FORMAT(ts, 'yyyy-MM-dd');

-- q18: BIGINT BIGINT BIGINT STRING STRING STRING
SELECT auction, bidder, price, channel, url, extra FROM (
  SELECT *, ROW_NUMBER() OVER (PARTITION BY bidder, auction ORDER BY ts DESC) AS place FROM bids)
WHERE place = 1;

-- q19: BIGINT BIGINT BIGINT STRING STRING STRING BIGINT
SELECT auction, bidder, price, channel, url, extra, place FROM (
  SELECT *, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS place FROM bids)
WHERE place <= 10;

-- q20: BIGINT BIGINT BIGINT STRING STRING STRING STRING STRING BIGINT STRING
SELECT auction, bidder, price, channel, url, b.extra, item_name, description, seller, a.extra
FROM bids b JOIN auctions a ON auction = id WHERE category = 10;

-- q21: BIGINT BIGINT BIGINT STRING STRING
SELECT * FROM (
  SELECT auction, bidder, price, channel, CASE LOWER(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2'
    WHEN 'baidu' THEN '3' ELSE REGEXP_EXTRACT(url, '(&|^)channel_id=([^&]*)', 2) END AS channel_id FROM bids)
WHERE channel_id IS NOT NULL;

-- q22: BIGINT BIGINT BIGINT STRING STRING STRING STRING
SELECT auction, bidder, price, channel, SPLIT_INDEX(url, '/', 3), SPLIT_INDEX(url, '/', 4), SPLIT_INDEX(url, '/', 5) FROM bids;
