-- Everyday statements of a web shop, as people and ORMs write them. Every order is total, so that answers can be
-- compared. shop.py defines the tables and the placeholders. The shop's history ends on 2024-12-31.

-- About 330 MB at scale 1. The agent's memory is measured for this statement, not its time.

-- read: memory
SELECT id, order_id, RPAD(product_id, 800, ' .') AS label FROM order_lines ORDER BY id;

-- Lookups

-- read: customer-with-orders
SELECT c.name, o.number, o.total FROM customers c JOIN orders o ON o.customer_id = c.id WHERE c.id = 123 ORDER BY o.id;

-- read: customer-by-email
SELECT `customers`.* FROM `customers` WHERE `customers`.`email` = 'customer123@example.com' LIMIT 1;

-- read: orders-by-email
SELECT o.* FROM orders o JOIN customers c ON c.id = o.customer_id
WHERE c.email = 'customer123@example.com' ORDER BY o.created_at DESC, o.id DESC;

-- read: order-page-by-number
SELECT o.number, c.name, p.sku, p.name, l.quantity, l.price
FROM orders o JOIN customers c ON c.id = o.customer_id JOIN order_lines l ON l.order_id = o.id
JOIN products p ON p.id = l.product_id
WHERE o.number = 'N00001234' ORDER BY l.id;

-- read: lines-by-order-id-alone
SELECT o.id, o.status, l.product_id, l.quantity FROM orders o JOIN order_lines l ON l.order_id = o.id
WHERE o.customer_id = 123 ORDER BY l.id;

-- read: buyers-of-a-sku
SELECT DISTINCT c.id, c.email
FROM products p JOIN order_lines l ON l.product_id = p.id JOIN customers c ON c.id = l.customer_id
WHERE p.sku = 'SKU-000077' ORDER BY c.id;

-- read: preload-by-id-list
SELECT `reviews`.* FROM `reviews` WHERE `reviews`.`product_id` IN ({product_ids}) ORDER BY `reviews`.`id`;

-- read: cart-by-uuid
SELECT p.name, i.quantity, i.quantity * p.price AS amount
FROM carts k JOIN cart_items i ON i.cart_id = k.id JOIN products p ON p.id = i.product_id
WHERE k.id = '{cart}' ORDER BY p.id;

-- read: carts-by-email
SELECT k.id, i.product_id, i.quantity
FROM customers c JOIN carts k ON k.customer_id = c.id LEFT JOIN cart_items i ON i.cart_id = k.id
WHERE c.email = 'customer123@example.com' ORDER BY k.id, i.product_id;

-- read: payment-by-binary-id
SELECT y.id, y.amount, o.number, c.email
FROM payments y JOIN orders o ON o.id = y.order_id JOIN customers c ON c.id = o.customer_id
WHERE y.id = UNHEX('{payment}');

-- read: products-with-a-tag
SELECT `products`.`id`, `products`.`name`, `products`.`price` FROM `products`
INNER JOIN `product_tags` ON (`products`.`id` = `product_tags`.`product_id`)
INNER JOIN `tags` ON (`product_tags`.`tag_id` = `tags`.`id`)
WHERE (`tags`.`name` = 'tag-7' AND `products`.`active` = 1) ORDER BY `products`.`price`, `products`.`id` LIMIT 24;

-- read: tags-of-products
SELECT pt.product_id, GROUP_CONCAT(t.name ORDER BY t.name) AS tags FROM product_tags pt JOIN tags t ON t.id = pt.tag_id
WHERE pt.product_id IN ({product_ids}) GROUP BY pt.product_id ORDER BY pt.product_id;

-- read: bought-together
SELECT other.product_id, COUNT(*) AS times
FROM order_lines l JOIN order_lines other ON other.order_id = l.order_id AND other.product_id <> l.product_id
WHERE l.product_id = 77 GROUP BY other.product_id ORDER BY times DESC, other.product_id LIMIT 5;

-- read: three-sharding-keys
SELECT c.name, p.name, y.method, y.amount
FROM order_lines l JOIN customers c ON c.id = l.customer_id JOIN products p ON p.id = l.product_id
JOIN payments y ON y.order_id = l.order_id
WHERE y.created_at >= '2024-12-31' ORDER BY l.id;

-- The newest rows, with joins

-- read: newest-orders-with-customers
SELECT o.id, o.total, c.name FROM orders o JOIN customers c ON c.id = o.customer_id
ORDER BY o.created_at DESC, o.id DESC LIMIT 20;

-- read: newest-orders-with-countries
SELECT o.id, c.name, n.name AS country
FROM orders o LEFT JOIN customers c ON c.id = o.customer_id LEFT JOIN countries n ON n.code = c.country
WHERE o.status = 'paid' ORDER BY o.created_at DESC, o.id DESC LIMIT 20;

-- read: newest-orders-of-gold-customers
SELECT o.id, o.total, c.email FROM orders o JOIN customers c ON c.id = o.customer_id
WHERE c.tier = 'gold' ORDER BY o.id DESC LIMIT 20;

-- read: newest-lines-with-products
SELECT l.id, l.quantity, p.name FROM order_lines l JOIN products p ON p.id = l.product_id ORDER BY l.id DESC LIMIT 20;

-- read: newest-lines-out-of-stock
SELECT l.id, l.order_id, p.sku FROM order_lines l JOIN products p ON p.id = l.product_id
WHERE p.stock = 0 ORDER BY l.id DESC LIMIT 20;

-- read: newest-reviews-with-authors
SELECT r.id, r.rating, r.body, p.name, c.name
FROM reviews r JOIN products p ON p.id = r.product_id LEFT JOIN customers c ON c.id = r.customer_id
ORDER BY r.created_at DESC, r.id DESC LIMIT 10;

-- read: newest-orders-without-payment
SELECT o.id, o.number FROM orders o LEFT JOIN payments y ON y.order_id = o.id
WHERE y.id IS NULL ORDER BY o.id DESC LIMIT 25;

-- read: newest-customers-with-referrers
SELECT c.id, c.name, r.name AS referrer FROM customers c LEFT JOIN customers r ON r.id = c.referrer_id AND r.tier = 'basic'
ORDER BY c.created_at DESC, c.id DESC LIMIT 25;

-- read: newest-refunds-with-orders
SELECT f.id, f.amount, y.id, y.method, o.number
FROM refunds f JOIN payments y ON y.id = f.payment_id JOIN orders o ON o.id = y.order_id ORDER BY f.id DESC LIMIT 20;

-- Subqueries, derived tables and CTEs

-- read: customers-with-order-counts
SELECT c.id, c.name, (SELECT COUNT(*) FROM orders o WHERE o.customer_id = c.id) AS orders_count
FROM customers c ORDER BY c.created_at DESC, c.id DESC LIMIT 25;

-- read: products-with-sales-and-rating
SELECT p.id, p.name, (SELECT COUNT(*) FROM order_lines l WHERE l.product_id = p.id) AS sales,
  (SELECT AVG(r.rating) FROM reviews r WHERE r.product_id = p.id) AS rating
FROM products p WHERE p.category_id = 12 ORDER BY p.price, p.id LIMIT 20;

-- read: customers-with-last-review
SELECT c.id, (SELECT r.rating FROM reviews r WHERE r.customer_id = c.id ORDER BY r.id DESC LIMIT 1) AS last_rating
FROM customers c WHERE c.id BETWEEN 100 AND 130 ORDER BY c.id;

-- read: exists-alone
SELECT EXISTS (SELECT * FROM `orders` WHERE `status` = 'shipped') AS `exists`;

-- read: exists-in-the-same-shard
SELECT c.id, c.email FROM customers c
WHERE EXISTS (SELECT 1 FROM orders o WHERE o.customer_id = c.id AND o.status = 'pending') ORDER BY c.id LIMIT 50;

-- read: exists-in-other-shards
SELECT p.id, p.name FROM products p
WHERE p.created_at >= '2024-12-29' AND EXISTS (SELECT 1 FROM order_lines l WHERE l.product_id = p.id AND l.quantity = 5)
ORDER BY p.id;

-- read: not-exists-in-the-same-shard
SELECT c.id, c.email FROM customers c
WHERE c.created_at >= '2024-12-25' AND NOT EXISTS (SELECT 1 FROM orders o WHERE o.customer_id = c.id) ORDER BY c.id;

-- read: not-exists-in-other-shards
SELECT l.id, l.product_id FROM order_lines l
WHERE l.customer_id = 123
  AND NOT EXISTS (SELECT 1 FROM reviews r WHERE r.product_id = l.product_id AND r.customer_id = l.customer_id)
ORDER BY l.id;

-- read: in-subquery
SELECT id, name FROM products WHERE id IN (SELECT product_id FROM order_lines WHERE customer_id = 123) ORDER BY id;

-- read: in-nested-subqueries
SELECT id, email FROM customers
WHERE id IN (SELECT customer_id FROM reviews WHERE rating = 5 AND product_id IN (SELECT product_id FROM product_tags WHERE tag_id = 7))
ORDER BY id;

-- read: not-in-subquery
SELECT id, sku FROM products WHERE created_at >= '2024-12-29' AND id NOT IN (SELECT product_id FROM cart_items) ORDER BY id;

-- read: scalar-subquery-as-key
SELECT id, total FROM orders WHERE customer_id = (SELECT id FROM customers WHERE email = 'customer123@example.com') ORDER BY id;

-- read: above-the-average
SELECT id, total FROM orders
WHERE created_at >= '2024-12-31' AND total > (SELECT 2 * AVG(total) FROM orders WHERE created_at >= '2024-12-25')
ORDER BY total DESC, id;

-- read: dashboard-counts
SELECT (SELECT COUNT(*) FROM orders WHERE status = 'pending') AS pending,
  (SELECT COUNT(*) FROM customers WHERE created_at >= '2024-12-31') AS signups,
  (SELECT COUNT(*) FROM jobs WHERE state = 'ready') AS jobs;

-- read: derived-page-with-lines
SELECT anon_1.id, anon_1.number, order_lines_1.product_id, order_lines_1.quantity
FROM (SELECT orders.id AS id, orders.number AS number FROM orders ORDER BY orders.id DESC LIMIT 10) AS anon_1
LEFT OUTER JOIN order_lines AS order_lines_1 ON anon_1.id = order_lines_1.order_id
ORDER BY anon_1.id DESC, order_lines_1.id;

-- read: derived-count-of-groups
SELECT COUNT(*) FROM (SELECT customer_id FROM orders GROUP BY customer_id HAVING COUNT(*) >= 5) AS regulars;

-- read: cte-bestsellers-of-the-week
WITH sold AS (
  SELECT l.product_id, SUM(l.quantity) AS units FROM orders o JOIN order_lines l ON l.order_id = o.id
  WHERE o.created_at >= '2024-12-25' GROUP BY l.product_id)
SELECT p.sku, p.name, sold.units FROM sold JOIN products p ON p.id = sold.product_id ORDER BY sold.units DESC, p.id LIMIT 10;

-- read: cte-category-tree
WITH RECURSIVE tree AS (
  SELECT id FROM categories WHERE id = 3 UNION ALL SELECT g.id FROM categories g JOIN tree ON g.parent_id = tree.id)
SELECT p.id, p.name, p.price FROM products p JOIN tree ON tree.id = p.category_id ORDER BY p.price DESC, p.id LIMIT 20;

-- Groups and windows

-- read: count-all-orders
SELECT COUNT(*) AS `__count` FROM `orders`;

-- read: min-and-max
SELECT MIN(created_at), MAX(created_at), MAX(id) FROM orders;

-- read: best-customers
SELECT customer_id, COUNT(*) AS orders, SUM(total) AS spent FROM orders
GROUP BY customer_id HAVING COUNT(*) >= 3 ORDER BY spent DESC, customer_id LIMIT 10;

-- read: best-customers-with-names
SELECT c.id, c.name, SUM(o.total) AS spent FROM customers c JOIN orders o ON o.customer_id = c.id
WHERE c.country = 'FR' GROUP BY c.id, c.name ORDER BY spent DESC, c.id LIMIT 10;

-- read: best-products
SELECT product_id, SUM(quantity * price) AS revenue FROM order_lines
GROUP BY product_id HAVING SUM(quantity) > 10 ORDER BY revenue DESC, product_id LIMIT 10;

-- read: revenue-by-day
SELECT DATE(created_at) AS day, COUNT(*), SUM(total), AVG(total) FROM orders
WHERE created_at >= '2024-12-01' GROUP BY DATE(created_at) ORDER BY day;

-- read: case-sums-by-month
SELECT DATE_FORMAT(created_at, '%Y-%m') AS month, SUM(CASE WHEN status = 'cancelled' THEN 1 ELSE 0 END) AS cancelled,
  SUM(CASE WHEN status <> 'cancelled' THEN total ELSE 0 END) AS revenue
FROM orders GROUP BY month ORDER BY month;

-- read: revenue-by-region
SELECT n.region, COUNT(*), ROUND(SUM(o.total) / COUNT(DISTINCT c.id), 2) AS per_customer
FROM orders o JOIN customers c ON c.id = o.customer_id JOIN countries n ON n.code = c.country
WHERE o.created_at >= '2024-12-01' GROUP BY n.region ORDER BY n.region;

-- read: revenue-by-category
SELECT g.name, SUM(l.quantity * l.price) AS revenue
FROM orders o JOIN order_lines l ON l.order_id = o.id AND l.customer_id = o.customer_id
JOIN products p ON p.id = l.product_id JOIN categories g ON g.id = p.category_id
WHERE o.created_at >= '2024-12-01' GROUP BY g.id, g.name ORDER BY revenue DESC, g.id;

-- read: count-distinct-sharding-key
SELECT status, COUNT(DISTINCT customer_id) FROM orders WHERE created_at >= '2024-10-01' GROUP BY status ORDER BY status;

-- read: count-distinct-other-column
SELECT COUNT(DISTINCT product_id) FROM order_lines WHERE quantity >= 3;

-- read: distinct-statuses
SELECT DISTINCT status FROM orders ORDER BY status;

-- read: distinct-page-over-a-join
SELECT DISTINCT `customers`.`id`, `customers`.`name` FROM `customers`
INNER JOIN `reviews` ON (`customers`.`id` = `reviews`.`customer_id`)
WHERE (`reviews`.`rating` = 1 AND `reviews`.`created_at` >= '2024-12-01') ORDER BY `customers`.`id` DESC LIMIT 21;

-- read: window-by-sharding-key
SELECT id, customer_id, total FROM (
  SELECT id, customer_id, total, ROW_NUMBER() OVER (PARTITION BY customer_id ORDER BY created_at DESC, id DESC) AS position
  FROM orders WHERE created_at >= '2024-12-01') AS ranked
WHERE position = 1 ORDER BY total DESC, id LIMIT 20;

-- read: window-by-other-column
SELECT category_id, id, price FROM (
  SELECT category_id, id, price, RANK() OVER (PARTITION BY category_id ORDER BY price DESC) AS position FROM products) AS ranked
WHERE position <= 2 ORDER BY category_id, price DESC, id;

-- read: window-running-total
SELECT day, SUM(revenue) OVER (ORDER BY day) AS so_far
FROM (SELECT DATE(created_at) AS day, SUM(total) AS revenue FROM orders WHERE created_at >= '2024-12-01' GROUP BY day) AS days
ORDER BY day;

-- Pages and listings

-- read: deep-page
SELECT id, number, total FROM orders ORDER BY id DESC LIMIT 20 OFFSET {deep_offset};

-- read: keyset-page
SELECT id, number, created_at FROM orders
WHERE created_at < '2024-12-27 12:00:00' OR (created_at = '2024-12-27 12:00:00' AND id < 1000)
ORDER BY created_at DESC, id DESC LIMIT 50;

-- read: long-sorted-listing
SELECT id, number, status, total, created_at FROM orders ORDER BY id DESC LIMIT {long_listing};

-- read: export-with-a-join
SELECT o.number, o.total, c.email FROM orders o JOIN customers c ON c.id = o.customer_id
WHERE o.created_at >= '2024-10-01' ORDER BY o.created_at, o.id;

-- read: where-1-equals-1
SELECT o.* FROM orders o WHERE 1=1 AND o.status = 'shipped' ORDER BY o.created_at DESC, o.id DESC LIMIT 0, 10;

-- read: now-minus-interval
SELECT status, COUNT(*), SUM(total) FROM orders
WHERE created_at > NOW() - INTERVAL {hours_since_last_week} HOUR GROUP BY status ORDER BY status;

-- read: found-rows
SELECT SQL_CALC_FOUND_ROWS products.id FROM products WHERE 1=1 AND products.category_id IN (12, 13) AND products.active = 1
ORDER BY products.created_at DESC, products.id DESC LIMIT 0, 10;
SELECT FOUND_ROWS();

-- read: search-ordered-by-expression
SELECT id, name FROM products WHERE name LIKE 'soft lamp%' ORDER BY stock = 0, price * 1.2 DESC, id LIMIT 10;

-- read: or-over-two-indexes
SELECT id, number FROM orders WHERE number = 'N00001234' OR customer_id = 123 ORDER BY id;

-- read: or-over-a-join
SELECT o.id, c.email FROM orders o JOIN customers c ON c.id = o.customer_id
WHERE o.created_at >= '2024-12-30' AND (o.total > 900 OR c.tier = 'gold') ORDER BY o.id;

-- read: union-activity-feed
(SELECT 'order' AS kind, id, created_at FROM orders ORDER BY created_at DESC, id DESC LIMIT 20)
UNION ALL (SELECT 'review', id, created_at FROM reviews ORDER BY created_at DESC, id DESC LIMIT 20)
ORDER BY created_at DESC, kind, id DESC LIMIT 20;

-- read: union-of-one-customer
SELECT product_id FROM order_lines WHERE customer_id = 123 UNION SELECT product_id FROM reviews WHERE customer_id = 123
ORDER BY product_id;

-- Writes. Each runs in a transaction that is rolled back.

-- write: update-by-unique-key
UPDATE orders SET note = 'gift' WHERE number = 'N00001234';

-- write: update-join-in-the-same-shard
UPDATE orders o JOIN customers c ON c.id = o.customer_id SET o.note = c.name WHERE c.email = 'customer123@example.com';
-- check:
SELECT id, note FROM orders WHERE customer_id = 123 ORDER BY id;

-- write: update-join-over-shards
UPDATE products p JOIN order_lines l ON l.product_id = p.id SET p.stock = p.stock - l.quantity WHERE l.order_id = 1234;
-- check:
SELECT SUM(stock), SUM(id * stock) FROM products;

-- write: update-with-in-subquery
UPDATE customers SET tier = 'gold' WHERE id IN (SELECT customer_id FROM order_lines WHERE product_id = 77);

-- write: update-with-correlated-subquery
UPDATE products p SET stock = stock + (SELECT COUNT(*) FROM cart_items i WHERE i.product_id = p.id) WHERE p.id BETWEEN 1 AND 40;
-- check:
SELECT id, stock FROM products WHERE id BETWEEN 1 AND 40 ORDER BY id;

-- write: update-with-limit
UPDATE jobs SET state = 'running', attempts = attempts + 1 WHERE queue = 'mail' AND state = 'ready' ORDER BY run_at, id LIMIT 10;
-- check:
SELECT id, attempts FROM jobs WHERE state = 'running' ORDER BY id;

-- write: delete-with-limit
DELETE FROM jobs WHERE state = 'done' ORDER BY run_at, id LIMIT 50;
-- check:
SELECT COUNT(*), SUM(id) FROM jobs;

-- write: delete-join-in-the-same-shard
DELETE i FROM cart_items i JOIN carts k ON k.id = i.cart_id WHERE k.customer_id IS NULL AND k.updated_at >= '2024-12-25';

-- write: delete-join-over-shards
DELETE r FROM reviews r JOIN customers c ON c.id = r.customer_id WHERE c.created_at >= '2024-12-31';
-- check:
SELECT COUNT(*), SUM(id) FROM reviews;

-- write: delete-with-subquery
DELETE FROM product_tags WHERE tag_id IN (SELECT id FROM tags WHERE name = 'tag-7');

-- write: insert-select-sharded-alike
INSERT INTO order_archive (id, customer_id, total, created_at)
SELECT id, customer_id, total, created_at FROM orders WHERE status = 'shipped' AND created_at >= '2024-12-20';
-- check:
SELECT COUNT(*), SUM(id), SUM(total), MAX(created_at) FROM order_archive;

-- write: insert-select-groups
INSERT INTO product_sales (product_id, source_id, quantity, amount)
SELECT l.product_id, 0, SUM(l.quantity), SUM(l.quantity * l.price) FROM orders o JOIN order_lines l ON l.order_id = o.id
WHERE o.created_at >= '2024-12-30' GROUP BY l.product_id;
-- check:
SELECT * FROM product_sales ORDER BY product_id;

-- 120,000 rows at scale 1, most of which go to another shard.

-- write: insert-select-large
INSERT INTO product_sales (product_id, source_id, quantity, amount)
SELECT product_id, id, quantity, quantity * price FROM order_lines WHERE id <= {three_fifths_of_orders};
-- check:
SELECT COUNT(*), SUM(source_id), SUM(amount) FROM product_sales;
SELECT * FROM product_sales WHERE product_id = 77 ORDER BY source_id;

-- write: claim-jobs
SELECT id, payload FROM jobs WHERE queue = 'mail' AND state = 'ready' ORDER BY run_at, id LIMIT 5 FOR UPDATE SKIP LOCKED;

-- The second worker gets the next five jobs only if the first has locked no more than it took.

-- write: claim-jobs-as-second-worker
SELECT id, payload FROM jobs WHERE queue = 'mail' AND state = 'ready' ORDER BY run_at, id LIMIT 5 FOR UPDATE SKIP LOCKED;
-- rival:
SELECT id, payload FROM jobs WHERE queue = 'mail' AND state = 'ready' ORDER BY run_at, id LIMIT 5 FOR UPDATE SKIP LOCKED;
