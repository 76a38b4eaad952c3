-- Customers and their orders. A customer's orders lie in the customer's shard.
CREATE TABLE customer (
  id BIGINT NOT NULL AUTO_INCREMENT,
  name VARCHAR(100) NOT NULL,
  country CHAR(2) NOT NULL,
  PRIMARY KEY (id)
);

CREATE TABLE orders (
  id BIGINT NOT NULL AUTO_INCREMENT,
  customer_id BIGINT NOT NULL,
  price DECIMAL(10, 2) NOT NULL,
  PRIMARY KEY (customer_id, id),
  KEY (id)
);
