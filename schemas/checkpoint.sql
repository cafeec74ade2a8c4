-- The schema `plimsoll` as the agent creates it on each server, with its session's binlog off.
-- It belongs to that server, and no comment or literal below contains a semicolon.

CREATE DATABASE IF NOT EXISTS plimsoll DEFAULT CHARACTER SET utf8mb4;

-- Where this server stands in the cluster's log (I8). One row. It is written in the same server
-- transaction as the rows it covers, so a physical backup of the server carries its own position.
-- role     replica: everything up to `lsn` is applied, nothing after it
--          source:  the server was opened as source of `epoch` at `source_file`:`source_offset`.
--                   Before it may apply again its position is computed from its own binlog's end
-- lsn      the last applied record, NULL before the first
-- stamp    that record's timestamp, all 64 bits
-- format_lsn  the record with the format description in force there
CREATE TABLE IF NOT EXISTS plimsoll.checkpoint (
  id TINYINT UNSIGNED NOT NULL PRIMARY KEY,
  role ENUM('replica', 'source') NOT NULL,
  cluster CHAR(32) CHARACTER SET ascii NOT NULL,
  member VARCHAR(63) CHARACTER SET ascii NOT NULL,
  epoch INT UNSIGNED NULL,
  lsn BIGINT UNSIGNED NULL,
  stamp BIGINT UNSIGNED NULL,
  format_lsn BIGINT UNSIGNED NULL,
  gtid VARCHAR(128) CHARACTER SET ascii NULL,
  source_file VARCHAR(512) NULL,
  source_offset BIGINT UNSIGNED NULL
) ENGINE=InnoDB;

-- Row 1 is a change in progress that cannot share a server transaction with the checkpoint. It is
-- committed before the change, and deleted in the transaction that writes the checkpoint.
-- kind         ddl, create-select, or rows: a transaction that may change a non-transactional table
-- fingerprint  a digest of the definitions or row counts before the change, which shows after a crash
--              whether it ran. Or 'n: committed': the DDL has run. Or 'rejected': the server refused
--              the rows partway, and the applier waits for `plimsoll replica retry` or `skip`
-- Row 0, of kind logged, exists while a replica writes a batch to its own binlog: the server's GTIDs may
-- then be ahead of the checkpoint, up to lsn. Its fingerprint has three words: that record's timestamp,
-- 1 if the server has the checkpoint's GTID, and how far its GTIDs can be trusted. That is 'durable',
-- 'repeated' if a GTID is not new, or the Unix time if a later restart may have lost rows or GTIDs.
-- A row with a higher id is an override that the agent must revert (docs/operate/security.md).
CREATE TABLE IF NOT EXISTS plimsoll.intent (
  id TINYINT UNSIGNED NOT NULL PRIMARY KEY,
  lsn BIGINT UNSIGNED NOT NULL,
  kind VARCHAR(16) CHARACTER SET ascii NOT NULL,
  fingerprint CHAR(64) CHARACTER SET ascii NOT NULL
) ENGINE=InnoDB;

-- The accounts, roles and triggers that a replica's agent has changed or created for one transaction.
-- Each row is committed before its change, and deleted after the change is reverted.
-- kind   read-only-admin, account-lock, lock-attribute, role or trigger
-- scope  the host of an account or role, or the database of a trigger
CREATE TABLE IF NOT EXISTS plimsoll.overrides (
  kind VARCHAR(16) CHARACTER SET ascii NOT NULL,
  name VARBINARY(512) NOT NULL,
  scope VARBINARY(255) NOT NULL,
  PRIMARY KEY (kind, name, scope)
) ENGINE=InnoDB;

-- At a former source, while it comes back: what it had beyond the log was undone, in the transaction that
-- wrote this row. Removed when the server follows.
-- end_file, end_offset  where the last of it ended in the binlog: nothing may come behind that
-- gtids  what the server had executed before that, which it is still to be told. NULL where its
--        transactions have no names
CREATE TABLE IF NOT EXISTS plimsoll.undone (
  id TINYINT UNSIGNED NOT NULL PRIMARY KEY,
  end_file VARCHAR(512) NOT NULL,
  end_offset BIGINT UNSIGNED NOT NULL,
  gtids LONGTEXT CHARACTER SET ascii NULL
) ENGINE=InnoDB;

-- XA transactions that were prepared at the source and are applied at their XA COMMIT, by reading
-- record `lsn` of the log again. Written in the same transaction as the checkpoint.
CREATE TABLE IF NOT EXISTS plimsoll.xa_parked (
  xid VARBINARY(300) NOT NULL PRIMARY KEY,
  lsn BIGINT UNSIGNED NOT NULL
) ENGINE=InnoDB;

-- Transactions that an operator skipped with `plimsoll replica skip`. Each row is written in the same
-- transaction as the checkpoint that passes over it.
-- cleared_by  verify or accept. While it is NULL, the replica is excluded from promotion and reads
-- Times are UTC.
CREATE TABLE IF NOT EXISTS plimsoll.skipped (
  id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
  lsn BIGINT UNSIGNED NOT NULL,
  gtid VARCHAR(128) CHARACTER SET ascii NULL,
  source_position VARCHAR(600) NULL,
  error TEXT NOT NULL,
  skipped_at DATETIME NOT NULL,
  skipped_by VARCHAR(255) NOT NULL,
  reason VARCHAR(255) NOT NULL,
  cleared_at DATETIME NULL,
  cleared_by VARCHAR(16) CHARACTER SET ascii NULL,
  KEY (cleared_by)
) ENGINE=InnoDB DEFAULT CHARACTER SET utf8mb4;

-- Who this server is, on MariaDB, which has no server_uuid. One row.
-- server_id  the server's own when the id was made: a copy of the data on a server with another
--            server_id gets an id of its own
CREATE TABLE IF NOT EXISTS plimsoll.identity (
  id TINYINT UNSIGNED NOT NULL PRIMARY KEY,
  uuid CHAR(36) CHARACTER SET ascii NOT NULL,
  server_id INT UNSIGNED NOT NULL
) ENGINE=InnoDB;

-- The temporary tables that the source's connections have created in statement format. They end with
-- the applier's session, and the next session stops at a statement that needs one.
-- lsn, created  the record that created the table, and its Unix time at the source
CREATE TABLE IF NOT EXISTS plimsoll.temporary_tables (
  server_id INT UNSIGNED NOT NULL,
  thread_id INT UNSIGNED NOT NULL,
  db VARBINARY(256) NOT NULL,
  name VARBINARY(256) NOT NULL,
  lsn BIGINT UNSIGNED NOT NULL,
  created INT UNSIGNED NOT NULL,
  PRIMARY KEY (server_id, thread_id, db, name)
) ENGINE=InnoDB;

-- At a source that sends nothing, written every few seconds: whether the server can still commit (id 1).
-- With id 2, `writes` is the id of the last commit watch that this server outlived (docs/operate/rejoin.md).
CREATE TABLE IF NOT EXISTS plimsoll.canary (
  id TINYINT UNSIGNED NOT NULL PRIMARY KEY,
  writes BIGINT UNSIGNED NOT NULL
) ENGINE=InnoDB;

-- The mark of `plimsoll release`. The source's agent deletes it once the cluster is in observe mode.
CREATE TABLE IF NOT EXISTS plimsoll.released (
  server_id INT UNSIGNED NOT NULL PRIMARY KEY,
  released_at DATETIME(6) NOT NULL
) ENGINE=InnoDB;

-- Whether the server starts read-only, as a replica and a protected source must. MariaDB's init_file reads it.
CREATE TABLE IF NOT EXISTS plimsoll.startup (
  server_id INT UNSIGNED NOT NULL PRIMARY KEY,
  read_only BOOLEAN NOT NULL,
  -- MySQL's owner had persisted event_scheduler=OFF before Plimsoll did.
  owner_stopped_scheduler BOOLEAN NOT NULL
) ENGINE=InnoDB;

-- With quorum durability, written before a server that writes a binlog relaxes its flushes, and deleted
-- when all its writes are on disk again (docs/concepts/durability.md). One row.
-- server_start  the Unix time at which that run of the server began
CREATE TABLE IF NOT EXISTS plimsoll.relaxed (
  id TINYINT UNSIGNED NOT NULL PRIMARY KEY,
  cluster CHAR(32) CHARACTER SET ascii NOT NULL,
  member VARCHAR(63) CHARACTER SET ascii NOT NULL,
  server_start BIGINT NOT NULL
) ENGINE=InnoDB;

-- What writes over HTTP were answered that came with an Idempotency-Key. The one table here whose rows
-- the applications' transactions write: they are replicated with the data, so that a retry finds them
-- at any source. Routers remove old ones.
-- digest  SHA-256 of the request: a key that comes with another one is refused
CREATE TABLE IF NOT EXISTS plimsoll.requests (
  id VARBINARY(128) NOT NULL PRIMARY KEY,
  digest BINARY(32) NOT NULL,
  answer MEDIUMBLOB NOT NULL,
  made TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP,
  KEY (made)
) ENGINE=InnoDB;
