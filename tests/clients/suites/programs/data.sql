-- What the programs read and dump: most types, a foreign key, a view, a trigger and routines.
DROP VIEW IF EXISTS adults;
DROP PROCEDURE IF EXISTS both_tables;
DROP FUNCTION IF EXISTS twice;
DROP TABLE IF EXISTS visits, people, kinds, imported;

CREATE TABLE people (
  id INT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
  name VARCHAR(40) NOT NULL DEFAULT '' COMMENT 'as they say it',
  age TINYINT UNSIGNED,
  UNIQUE KEY name (name),
  KEY age (age)
) COMMENT='who came';
INSERT INTO people (id, name, age) VALUES (1, 'Ada', 36), (2, 'Zoë', 17), (3, 'tab\there', NULL), (7, '東京 🚆', 99);

CREATE TABLE visits (
  person INT UNSIGNED NOT NULL,
  at DATETIME(3) NOT NULL,
  PRIMARY KEY (person, at),
  CONSTRAINT who FOREIGN KEY (person) REFERENCES people (id) ON DELETE CASCADE
);
INSERT INTO visits VALUES (1, '2024-02-29 23:59:59.123'), (1, '2024-03-01 00:00:00'), (7, '1999-12-31 12:00:00');

CREATE TABLE kinds (
  big BIGINT, exact DECIMAL(20, 5), narrow FLOAT, wide DOUBLE, bits BIT(9), day DATE, span TIME(2), moment TIMESTAMP NULL, made YEAR,
  fixed CHAR(5), raw VARBINARY(16), long_text MEDIUMTEXT, long_raw BLOB, one ENUM('a', 'b'), some SET('x', 'y', 'z'), document JSON, place POINT
);
INSERT INTO kinds VALUES
  (-9223372036854775808, 123456789012345.67891, 1.5, 1e300, b'101010101', '2024-02-29', '-12:34:56.78', '2024-06-01 10:00:00', 2024,
   'fünf', x'00ff0a0d', REPEAT('long ', 2000), x'00275c220a', 'b', 'x,z', '{"a": [1, null, "ü"]}', POINT(1, 2)),
  (NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);

CREATE TABLE imported (id INT PRIMARY KEY, name VARCHAR(20), note VARCHAR(20) DEFAULT 'none');

CREATE VIEW adults AS SELECT id, name FROM people WHERE age >= 18;

DELIMITER //
CREATE TRIGGER trimmed BEFORE INSERT ON people FOR EACH ROW
BEGIN
  SET NEW.name = TRIM(NEW.name);
END//
CREATE PROCEDURE both_tables(IN least INT)
BEGIN
  SELECT name FROM people WHERE age >= least ORDER BY id;
  SELECT COUNT(*) AS visits FROM visits;
END//
CREATE FUNCTION twice(number INT) RETURNS INT DETERMINISTIC NO SQL
BEGIN
  RETURN number * 2;
END//
DELIMITER ;
