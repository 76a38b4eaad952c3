-- Statements that once gave a wrong result, one on each line, for the tables of `fixed_tables`. Each must succeed with the same
-- rows in the same order as on one server, unless it ends with a remark:
--   a number: the error that both return
--   refused:  over shards
--   varies:   one server has several answers, and the judge must get that of the shards from it

SET time_zone = '+00:00', sql_mode = '', div_precision_increment = DEFAULT
INSERT INTO customer (id, zip, price, level, ratio, bits, day, seen_at, title, data, flags) VALUES (1, 3, 1.5, 1, 0.1, 31, '2020-00-10', '2024-10-27 00:30:00', 'a', 'a', 'x'), (2, 4, 2, 2, 1.5, 2, '2021-01-01', '2024-10-27 01:10:00', 'b', '', 'a'), (3, 5, 3, 1, 3, 5, '2022-01-01', '2024-10-27 01:30:00', 'c', '2024-2-29', ''), (4, 6, 4, 2, 3, 1, '2023-01-01', '2024-10-27 00:40:00', 'd', 'zz', 'y')
INSERT INTO orders (customer_id, id, total, seen_at, day, made_at) VALUES (1, 1, 9223372036854775807, 0, 0, 0), (2, 1, 5, '2024-02-29', '2024-02-29', '2024-02-29'), (4, 2, 6, 0, 0, 0), (3, 1, 7, NULL, NULL, NULL)
INSERT INTO member (id, total, label) VALUES (1, 1, ''), (2, 2, 'hidden'), (3, 3, 'c'), (4, 4, 'd')
INSERT INTO country (id, level) VALUES (1, 1), (2, 2)
SET time_zone = '+00:00', sql_mode = DEFAULT, div_precision_increment = DEFAULT

-- A CASE passes on the text of the value that it chooses, unless a temporary table stores its result.
SELECT id, CASE WHEN id = 9 THEN 5 ELSE bits END FROM customer ORDER BY id
SELECT a.level, b.id, CASE WHEN b.id = 9 THEN 5 ELSE b.bits END FROM country a JOIN customer b ON b.bits ORDER BY 1, 2
SELECT a.level, b.id, IF(b.id = 9, b.bits, b.bits) FROM country a JOIN customer b ON b.bits ORDER BY 1, 2
SELECT id, CASE WHEN id = 1 THEN price ELSE zip END FROM customer ORDER BY id -- varies
SELECT id, CONCAT(CASE WHEN id = 1 THEN price ELSE zip END), LENGTH(IF(id = 1, 7, IF(id = 2, zip, 8))), LOWER(NULLIF(zip, 4)) FROM customer ORDER BY id
SELECT id, ISNULL(CONCAT(NULLIF(zip, '4'))) FROM customer ORDER BY id
SELECT id, IF(id = 1, HEX(id), zip), IF(id = 1, flags, IF(id = 2, 7, zip)) FROM customer ORDER BY id

-- A branch with ROLLUP keeps the types of its columns, and its constants yield to a column's collation.
SELECT id, flags FROM customer UNION ALL SELECT level, MAX('ab') FROM customer GROUP BY level WITH ROLLUP ORDER BY 1, 2
SELECT level FROM customer GROUP BY level WITH ROLLUP UNION SELECT ratio FROM customer UNION SELECT total FROM orders ORDER BY 1
SELECT id AS g, id AS h FROM customer GROUP BY g, h WITH ROLLUP -- refused
SELECT day FROM orders UNION ALL SELECT hour FROM customer GROUP BY hour WITH ROLLUP -- refused

-- A UNION with strings prints a number by its exact type, and an average with all its digits.
SELECT state FROM customer UNION ALL SELECT ratio FROM customer ORDER BY 1
SELECT state FROM customer UNION ALL SELECT MIN(ratio) FROM customer ORDER BY 1
SELECT AVG(level) FROM customer WHERE id < 4 UNION ALL SELECT title FROM customer ORDER BY 1
SELECT AVG(level) FROM customer UNION ALL SELECT data FROM customer -- refused
SELECT is_new % 2 FROM customer UNION ALL SELECT serial FROM device -- refused
SELECT YEAR(made_at) FROM orders GROUP BY 1 UNION ALL SELECT ratio FROM customer ORDER BY 1

-- MySQL reads a common table expression once for each use, and would warn of a repeated hint in it.
WITH w AS (SELECT id FROM customer) SELECT COUNT(*) FROM w a, w b, customer c, customer d, customer e, member f, member g, member h, member i, member j WHERE a.id = b.id AND c.level = a.id AND d.zip = 3 AND e.zip = 3 AND f.total = e.level AND g.total = f.total AND h.total = g.total AND i.total = h.total AND j.total = i.total

-- A string that is no date equals the zero date.
SELECT a.id, b.customer_id FROM customer a JOIN orders b ON a.data = b.seen_at ORDER BY 1, 2
SELECT a.id, b.customer_id FROM customer a LEFT JOIN orders b ON b.day = a.title ORDER BY 1, 2
SELECT id FROM customer WHERE title IN (SELECT made_at FROM orders) ORDER BY 1
SELECT a.id, b.customer_id FROM customer a JOIN some_orders b ON a.data <=> b.seen_at ORDER BY 1, 2

-- A key of GROUP BY in another spelling.
SELECT LEFT(title, 1) FROM customer GROUP BY left(title,1) ORDER BY 1

-- A stored table whose name differs only in case from one of WITH.
WITH Customer AS (SELECT 1 AS id) SELECT COUNT(*) FROM customer

-- Groups by a view's BIT column, of which one shard is on another replica set.
SELECT bits, customer_id FROM some_orders WHERE customer_id IN (1, 4) GROUP BY bits, customer_id ORDER BY 2

-- MySQL refuses its own rewrite of this subquery.
SELECT id FROM country WHERE price IN (SELECT LENGTH(title) FROM customer GROUP BY 1 HAVING 1) -- varies

-- Dates with a zero part in aggregates.
SELECT MIN(day), 1 / 2 FROM customer -- refused
SELECT MAX(day), COUNT(day) / 2 FROM customer WHERE id > 1
SELECT id, MIN(day) FROM customer GROUP BY id ORDER BY id -- refused
SELECT MIN(IF(id > 0, day, NULL)), 1 / 2 FROM customer -- refused
SELECT MIN(a.day), 1 / 2 FROM customer a JOIN orders b ON b.id = a.level -- refused
SELECT YEAR(day), COUNT(day) FROM customer GROUP BY 1 ORDER BY 1

-- A sorted UNION in the hour that repeats.
SET time_zone = 'Europe/Berlin', sql_mode = DEFAULT, div_precision_increment = DEFAULT
SELECT seen_at, id FROM customer UNION ALL SELECT seen_at, id FROM member ORDER BY 1 DESC, 2 LIMIT 3
SELECT seen_at, id, day FROM customer WHERE id > 1 UNION ALL SELECT seen_at, id, day FROM member ORDER BY 1 DESC, 2 LIMIT 3
SET time_zone = 'Europe/Berlin', sql_mode = 'ONLY_FULL_GROUP_BY', div_precision_increment = DEFAULT
SELECT seen_at, id FROM customer UNION ALL SELECT seen_at, id FROM member ORDER BY 1 DESC, 2 LIMIT 3 -- refused
SELECT * FROM customer UNION ALL SELECT * FROM customer ORDER BY seen_at DESC, id LIMIT 3 -- refused
SELECT seen_at, id FROM customer WHERE id IN (1, 4) UNION ALL SELECT seen_at, id FROM member ORDER BY 1 DESC, 2 LIMIT 3
SET time_zone = '+00:00', sql_mode = DEFAULT, div_precision_increment = DEFAULT

-- REPLACE through a view, which hides the rows of customer 2 and member 2.
REPLACE INTO some_orders (customer_id, id, total) VALUES (3, 1, 8), (5, 1, 8), (2, 7, 8)
REPLACE INTO some_orders (customer_id, id, total) VALUES (6, 1, 9), (2, 1, 9) -- 3059
REPLACE INTO some_orders (customer_id, id) VALUES (49, 1), (49, 1) -- 3059
REPLACE INTO some_orders (customer_id, id) SELECT customer_id, id FROM orders WHERE customer_id = 2 -- 3059
SELECT customer_id, id, total FROM orders ORDER BY 1, 2
REPLACE INTO some_members (id, label) VALUES (3, 'd')
REPLACE INTO some_members (id, label) VALUES (3, 'hidden') -- 3059
SELECT id, total, label FROM member ORDER BY 1

-- The lookup table has an entry for the implicit value of the missing column.
INSERT INTO member (id) VALUES (7) -- 1364
INSERT INTO member (id, label) VALUES (7, DEFAULT) -- 1364

-- A union of shards has no keys and no locking clause of its own.
SELECT c.title FROM office.rate c JOIN orders o ON o.customer_id = c.id GROUP BY c.id
SELECT a.id FROM customer a FOR UPDATE OF b -- 3568
SELECT a.id FROM customer a FOR UPDATE OF A -- 3568
SELECT x.* FROM office.rate c JOIN orders o ON o.customer_id = c.id GROUP BY c.id -- 1051
