-- Statements that change rows without logging them.

RESET
CREATE TABLE t (a INT, b VARCHAR(9), c DECIMAL(5,2), d TIMESTAMP NULL, e ENUM('x', 'y'))
INSERT INTO t VALUES (0, 'ж   ', 1.25, NULL, 'x'), (NULL, 'ж   ', 1, NULL, 'y')
ALTER TABLE t MODIFY b CHAR(9)
[stale=t] ALTER TABLE t MODIFY c DECIMAL(5,1)
[stale=t] ALTER TABLE t MODIFY e ENUM('X', 'y')
[stale=t] ALTER TABLE t ADD g INT AS (c + 1)
[stale=t] ALTER TABLE t MODIFY g INT AS (c + 2)
[stale=t] ALTER TABLE t MODIFY c DECIMAL(6,2)
[stale=t] ALTER TABLE t ADD h INT DEFAULT (1 + 1)
[mariadb stale=t] ALTER IGNORE TABLE t ADD UNIQUE (b)
[stale=t] ALTER TABLE t MODIFY a INT AUTO_INCREMENT UNIQUE
[mariadb stale=t] SET STATEMENT sql_mode = '' FOR ALTER TABLE t MODIFY h INT UNSIGNED
SET sql_mode = ''
[stale=t] ALTER TABLE t MODIFY d TIMESTAMP NOT NULL DEFAULT '2020-01-01', ALGORITHM=COPY
[stale=t] ALTER TABLE t MODIFY h TINYINT
[stale=t] ALTER TABLE t CONVERT TO CHARSET latin1
[mariadb stale=t] ALTER TABLE t ADD SYSTEM VERSIONING
[mariadb] SET system_versioning_alter_history = KEEP
[mariadb stale=t] ALTER TABLE t ADD i INT
[mariadb stale=t] ALTER TABLE t DROP SYSTEM VERSIONING
[mariadb stale=t] ALTER TABLE t ADD j INT, ADD k INT, MODIFY j BIGINT
[mariadb] SET sql_mode = ORACLE
[mariadb stale=o] CREATE TABLE o (a DATE, b NUMBER, c NUMBER(5,2), d VARCHAR2(3), e RAW(3), f CLOB, g BLOB, h mariadb_schema.DATE)

RESET
CREATE TABLE t (a INT) PARTITION BY LIST (a) (PARTITION p VALUES IN (1, 2), PARTITION q VALUES IN (3), PARTITION r VALUES IN (4))
CREATE TABLE u (a INT)
INSERT INTO t VALUES (1), (2), (3), (4)
[stale=t] ALTER TABLE t REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (1))
[stale=t stale=u] ALTER TABLE t EXCHANGE PARTITION q WITH TABLE u
ALTER TABLE t TRUNCATE PARTITION p, q
ALTER TABLE t DROP PARTITION q
[mariadb stale=v] ALTER TABLE t CONVERT PARTITION r TO TABLE v
[mariadb stale=t] ALTER TABLE t CONVERT TABLE v TO PARTITION r VALUES IN (4)
RENAME TABLE u TO mysql.ddl_u
[stale=u] RENAME TABLE mysql.ddl_u TO u

-- Statement format
RESET
CREATE TABLE p (id INT PRIMARY KEY)
CREATE TABLE c (id INT, FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE)
CREATE TABLE sums (n INT PRIMARY KEY)
CREATE VIEW v AS SELECT * FROM sums
CREATE TABLE k (a INT, CONSTRAINT fk FOREIGN KEY (a) REFERENCES p (id))
[mariadb stale=k] ALTER TABLE k DROP CONSTRAINT fk, ALGORITHM=COPY
[mariadb] ALTER TABLE k ADD FOREIGN KEY (a) REFERENCES p (id)
[mariadb stale=l] ALTER TABLE k RENAME l, ALGORITHM=COPY
DROP TABLE IF EXISTS k, l
SET binlog_format = STATEMENT
[stale=p] INSERT INTO p VALUES (1), (2)
[stale=c] INSERT c SELECT id FROM p
[stale=sums] REPLACE INTO `ddl`.`sums` (n) SELECT COUNT(*) FROM `ddl`.`p` FORCE INDEX(`PRIMARY`) /*checksum table*/
[stale=sums] UPDATE sums SET n = (SELECT MAX(id) + 5 FROM p)
[stale=c stale=p] DELETE FROM p WHERE id = 1
[stale=c stale=sums] UPDATE sums s JOIN c ON c.id < s.n SET s.n = 0
[stale=c stale=sums] DELETE FROM x USING sums AS x, c
[stale=c stale=p stale=sums] INSERT INTO v VALUES (9)
CREATE TEMPORARY TABLE tmp SELECT * FROM p
INSERT INTO tmp VALUES (3)
ALTER TABLE tmp ADD b INT
[stale=s] CREATE TABLE s SELECT * FROM tmp
DROP TABLE tmp, s
CREATE FUNCTION f() RETURNS INT DETERMINISTIC BEGIN DELETE FROM c; RETURN 1; END
[stale=c stale=p stale=sums] INSERT INTO sums VALUES (F())
CREATE TRIGGER ddl.tr AFTER INSERT ON sums FOR EACH ROW INSERT INTO p VALUES (NEW.n)
[stale=c stale=p stale=sums] INSERT INTO sums VALUES (20)
