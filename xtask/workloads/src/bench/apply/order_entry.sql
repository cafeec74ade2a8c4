-- An order-entry system in the shape of TPC-C: its tables, row widths and three writing transactions.
-- Statements end with a line "//". @percent scales the numbers of items and customers.
CREATE TABLE warehouse (
  w SMALLINT NOT NULL PRIMARY KEY, name VARCHAR(10), address VARCHAR(71), tax DECIMAL(4,4), ytd DECIMAL(14,2)
)
//
CREATE TABLE district (
  w SMALLINT NOT NULL, d TINYINT NOT NULL, name VARCHAR(10), address VARCHAR(71), tax DECIMAL(4,4),
  ytd DECIMAL(14,2), next_order INT, PRIMARY KEY (w, d)
)
//
CREATE TABLE customer (
  w SMALLINT NOT NULL, d TINYINT NOT NULL, c INT NOT NULL, first_name VARCHAR(16), middle CHAR(2),
  last_name VARCHAR(16), street_1 VARCHAR(20), street_2 VARCHAR(20), city VARCHAR(20), state CHAR(2), zip CHAR(9),
  phone CHAR(16), since DATETIME, credit CHAR(2), credit_limit DECIMAL(12,2), discount DECIMAL(4,4),
  balance DECIMAL(12,2), ytd DECIMAL(12,2), payments INT, deliveries INT, notes VARCHAR(500),
  PRIMARY KEY (w, d, c), KEY by_name (w, d, last_name, first_name)
)
//
CREATE TABLE history (
  id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, w SMALLINT, d TINYINT, c INT, paid DATETIME, amount DECIMAL(6,2),
  notes VARCHAR(24)
)
//
CREATE TABLE orders (
  w SMALLINT NOT NULL, d TINYINT NOT NULL, o INT NOT NULL, c INT, entered DATETIME, carrier TINYINT,
  line_count TINYINT, all_local TINYINT, PRIMARY KEY (w, d, o), KEY by_customer (w, d, c, o)
)
//
CREATE TABLE new_order (w SMALLINT NOT NULL, d TINYINT NOT NULL, o INT NOT NULL, PRIMARY KEY (w, d, o))
//
CREATE TABLE order_line (
  w SMALLINT NOT NULL, d TINYINT NOT NULL, o INT NOT NULL, line TINYINT NOT NULL, item INT, supplier SMALLINT,
  delivered DATETIME, quantity TINYINT, amount DECIMAL(6,2), info CHAR(24), PRIMARY KEY (w, d, o, line)
)
//
CREATE TABLE stock (
  w SMALLINT NOT NULL, item INT NOT NULL, quantity SMALLINT, info_1 CHAR(24), info_2 CHAR(24), info_3 CHAR(24),
  info_4 CHAR(24), info_5 CHAR(24), info_6 CHAR(24), info_7 CHAR(24), info_8 CHAR(24), info_9 CHAR(24),
  info_10 CHAR(24), ytd INT, order_count INT, remote_count INT, notes VARCHAR(50), PRIMARY KEY (w, item)
)
//
CREATE DATABASE generator
//
CREATE TABLE generator.digit (n INT PRIMARY KEY)
//
INSERT INTO generator.digit VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)
//
CREATE TABLE generator.number (n INT PRIMARY KEY, t CHAR(24))
//
INSERT INTO generator.number SELECT n, LEFT(SHA2(n, 256), 24) FROM (
  SELECT 1 + a.n + 10 * b.n + 100 * c.n + 1000 * d.n + 10000 * e.n AS n
  FROM generator.digit a, generator.digit b, generator.digit c, generator.digit d, generator.digit e
) numbers ORDER BY n
//
-- Items are visited in ascending order, so that two orders do not deadlock.
CREATE PROCEDURE generator.new_order(pw INT, pd INT, pc INT, items INT)
BEGIN
  DECLARE po, pitem, pline, pquantity INT DEFAULT 0;
  DECLARE line_count INT DEFAULT 5 + FLOOR(RAND() * 11);
  UPDATE sbtest.district SET next_order = next_order + 1 WHERE w = pw AND d = pd;
  SELECT next_order - 1 INTO po FROM sbtest.district WHERE w = pw AND d = pd;
  INSERT INTO sbtest.orders VALUES (pw, pd, po, pc, NOW(), NULL, line_count, 1);
  INSERT INTO sbtest.new_order VALUES (pw, pd, po);
  WHILE pline < line_count DO
    SET pitem = 1 + FLOOR((pline + RAND()) * items / line_count), pquantity = 1 + FLOOR(RAND() * 10),
      pline = pline + 1;
    UPDATE sbtest.stock SET quantity = quantity - pquantity + IF(quantity < pquantity + 10, 91, 0),
      ytd = ytd + pquantity, order_count = order_count + 1 WHERE w = pw AND item = pitem;
    INSERT INTO sbtest.order_line
      VALUES (pw, pd, po, pline, pitem, pw, NULL, pquantity, pquantity * 9.99, LPAD(pitem, 24, 'i'));
  END WHILE;
END
//
CREATE PROCEDURE generator.payment(pw INT, pd INT, pc INT)
BEGIN
  DECLARE pamount DECIMAL(6,2) DEFAULT ROUND(1 + RAND() * 4999, 2);
  UPDATE sbtest.warehouse SET ytd = ytd + pamount WHERE w = pw;
  UPDATE sbtest.district SET ytd = ytd + pamount WHERE w = pw AND d = pd;
  UPDATE sbtest.customer SET balance = balance - pamount, ytd = ytd + pamount, payments = payments + 1,
    notes = IF(credit = 'BC', LEFT(CONCAT(pamount, ' ', notes), 500), notes) WHERE w = pw AND d = pd AND c = pc;
  INSERT INTO sbtest.history VALUES (NULL, pw, pd, pc, NOW(), pamount, 'warehouse    district');
END
//
CREATE PROCEDURE generator.delivery(pw INT)
BEGIN
  DECLARE pd INT DEFAULT 1;
  DECLARE po, pc INT;
  DECLARE total DECIMAL(12,2);
  WHILE pd <= 10 DO
    SELECT o INTO po FROM sbtest.new_order WHERE w = pw AND d = pd ORDER BY o LIMIT 1 FOR UPDATE;
    DELETE FROM sbtest.new_order WHERE w = pw AND d = pd AND o = po;
    UPDATE sbtest.orders SET carrier = pd WHERE w = pw AND d = pd AND o = po;
    UPDATE sbtest.order_line SET delivered = NOW() WHERE w = pw AND d = pd AND o = po;
    SELECT c INTO pc FROM sbtest.orders WHERE w = pw AND d = pd AND o = po;
    SELECT SUM(amount) INTO total FROM sbtest.order_line WHERE w = pw AND d = pd AND o = po;
    UPDATE sbtest.customer SET balance = balance + total, deliveries = deliveries + 1
      WHERE w = pw AND d = pd AND c = pc;
    SET pd = pd + 1;
  END WHILE;
END
//
-- Commits `wanted` transactions, in TPC-C's proportions of 45 : 43 : 4. A deadlock victim is not counted.
CREATE PROCEDURE generator.run(wanted INT)
BEGIN
  DECLARE items INT DEFAULT (SELECT MAX(item) FROM sbtest.stock WHERE w = 1);
  DECLARE customers INT DEFAULT (SELECT MAX(c) FROM sbtest.customer WHERE w = 1 AND d = 1);
  DECLARE pw, pd, pc, kind INT;
  WHILE wanted > 0 DO
    BEGIN
      DECLARE EXIT HANDLER FOR 1213 ROLLBACK;
      SET pw = 1 + FLOOR(RAND() * 2), pd = 1 + FLOOR(RAND() * 10), pc = 1 + FLOOR(RAND() * customers),
        kind = FLOOR(RAND() * 92);
      START TRANSACTION;
      IF kind < 45 THEN CALL generator.new_order(pw, pd, pc, items);
      ELSEIF kind < 88 THEN CALL generator.payment(pw, pd, pc);
      ELSE CALL generator.delivery(pw);
      END IF;
      COMMIT;
      SET wanted = wanted - 1;
    END;
  END WHILE;
END
//
INSERT INTO warehouse SELECT n, LEFT(t, 10), REPEAT(t, 2), 0.1, 300000 FROM generator.number WHERE n <= 2
//
INSERT INTO district SELECT w, n, LEFT(t, 10), REPEAT(t, 2), 0.1, 30000, 101
FROM warehouse, generator.number WHERE n <= 10
//
INSERT INTO customer SELECT w, d, n, LEFT(t, 12), 'OE', CONCAT('NAME', n % 1000), LEFT(t, 15), RIGHT(t, 15),
  MID(t, 5, 15), 'ST', '123411111', LEFT(t, 16), '2024-01-01', IF(n % 10, 'GC', 'BC'), 50000, 0.25, -10, 10, 1, 0,
  REPEAT(t, 13 + n % 8)
FROM district STRAIGHT_JOIN generator.number WHERE n <= 30 * @percent ORDER BY w, d, n
//
-- One statement per warehouse gives the rows in key order without a sort.
INSERT INTO stock SELECT 1, n, 10 + n % 91, t, t, t, t, t, t, t, t, t, t, 0, 0, 0, CONCAT(t, LEFT(t, n % 24))
FROM generator.number WHERE n <= 1000 * @percent ORDER BY n
//
INSERT INTO stock SELECT 2, n, 10 + n % 91, t, t, t, t, t, t, t, t, t, t, 0, 0, 0, CONCAT(t, LEFT(t, n % 24))
FROM generator.number WHERE n <= 1000 * @percent ORDER BY n
//
-- Each district starts with 100 undelivered orders.
INSERT INTO orders SELECT w, d, n, 1 + n * 29 % (30 * @percent), '2024-01-01', NULL, 10, 1
FROM district, generator.number WHERE n <= 100
//
INSERT INTO new_order SELECT w, d, o FROM orders
//
INSERT INTO order_line SELECT w, d, o, n, o * n, w, NULL, 5, 49.95, t FROM orders, generator.number WHERE n <= 10
