-- What an application of the keyspace in "First steps" might send.
SELECT id FROM customer WHERE email = 'ann@example.com';
SELECT id, sku, price_cents FROM corder WHERE customer_id = 1 ORDER BY id DESC LIMIT 10;
BEGIN;
SELECT email FROM customer WHERE id = 2;
SELECT price_cents FROM product WHERE sku = 'GLASS-RED';
INSERT INTO corder (customer_id, sku, price_cents) VALUES (2, 'GLASS-RED', 4200);
COMMIT;
