-- Uses the operators that 0.4.0 has added, and state that expires. Each INSERT prints a checksum of all rows so far.
CREATE TABLE numbers (
  n INT, k AS MOD(n, 7), word AS 'word ' || CAST(MOD(n, 11) AS STRING),
  ts AS TIMESTAMPADD(SECOND, n, TIMESTAMP '2026-03-01 00:00:00.000'), WATERMARK FOR ts AS ts - INTERVAL '30' SECOND
) WITH (
  'connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '600', 'rows-per-second' = '$RATE'
);
CREATE TABLE sums (name STRING, checksum STRING) WITH ('connector' = 'print');
CREATE TABLE keyed_sums (name STRING, checksum STRING, PRIMARY KEY (name) NOT ENFORCED) WITH ('connector' = 'print');
CREATE VIEW versions AS SELECT k, n, ts
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS place FROM numbers WHERE MOD(n, 13) = 0) WHERE place = 1;
CREATE VIEW totals AS SELECT k, SUM(n) AS total FROM numbers GROUP BY k;
CREATE VIEW minutes AS SELECT * FROM TABLE(TUMBLE(TABLE numbers, DESCRIPTOR(ts), INTERVAL '1' MINUTE));

EXECUTE STATEMENT SET BEGIN
INSERT INTO sums SELECT 'first', CAST(COUNT(*) AS STRING)
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY MOD(n, 550) ORDER BY ts) AS place FROM numbers) WHERE place = 1;
INSERT INTO sums SELECT 'interval join', CAST(SUM(a.n * COALESCE(b.n, -1)) AS STRING)
FROM numbers a LEFT JOIN numbers b ON b.n = a.n + 40 AND MOD(b.n, 3) = 0 AND b.ts BETWEEN a.ts AND a.ts + INTERVAL '1' MINUTE;
INSERT INTO sums SELECT 'temporal join', CAST(SUM(a.n * COALESCE(v.n, -1)) AS STRING)
FROM numbers a LEFT JOIN versions FOR SYSTEM_TIME AS OF a.ts AS v ON a.k = v.k;
INSERT INTO sums SELECT 'exists', CAST(SUM(n) AS STRING) FROM numbers a WHERE EXISTS (SELECT 1 FROM numbers b WHERE b.n = 601 - 3 * a.n);
INSERT INTO sums SELECT 'not in', CAST(SUM(n) AS STRING) FROM numbers WHERE n NOT IN (SELECT 601 - 2 * n FROM numbers);
INSERT INTO sums SELECT 'exists in windows', CAST(SUM(n) AS STRING) FROM minutes a WHERE NOT EXISTS (
  SELECT 1 FROM minutes b WHERE b.n = a.n + 25 AND b.window_start = a.window_start AND b.window_end = a.window_end
);
INSERT INTO sums SELECT 'over rows', CAST(SUM(n * recent) AS STRING)
FROM (SELECT n, SUM(n) OVER (PARTITION BY k ORDER BY ts ROWS 5 PRECEDING) AS recent FROM numbers);
INSERT INTO sums SELECT 'over time', CAST(SUM(n * words) AS STRING)
FROM (SELECT n, COUNT(DISTINCT word) OVER (PARTITION BY k ORDER BY ts RANGE INTERVAL '1' MINUTE PRECEDING) AS words FROM numbers);
INSERT INTO sums SELECT 'over windows', CAST(SUM(n * place) AS STRING)
FROM (SELECT n, RANK() OVER (PARTITION BY window_start, window_end ORDER BY k) AS place FROM minutes);
INSERT INTO sums SELECT 'over updates', CAST(SUM(k * place) AS STRING) FROM (SELECT k, RANK() OVER (ORDER BY total) AS place FROM totals);
INSERT INTO sums SELECT 'expiring groups', CAST(SUM(words * most) AS STRING)
FROM (SELECT /*+ STATE_TTL('numbers' = '36500 d') */ COUNT(DISTINCT MOD(n * n, 97)) AS words, MIN(n) AS most FROM numbers GROUP BY k);
INSERT INTO sums SELECT 'expiring join', CAST(SUM(d) AS STRING)
FROM (SELECT /*+ STATE_TTL('a' = '36500 d', 'b' = '36500 d') */ a.n * b.k AS d FROM numbers a JOIN numbers b ON a.n = 601 - b.n);
INSERT INTO keyed_sums SELECT 'key ' || CAST(k AS STRING), CAST(total AS STRING) FROM totals WHERE k = 3;
END;
