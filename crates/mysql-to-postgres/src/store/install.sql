-- Format 1. format_2.sql follows it.
CREATE SCHEMA IF NOT EXISTS "plimsoll";

-- One row, changed in each transaction of the applier. Timestamps are 8 bytes, big-endian, as in a token.
CREATE TABLE plimsoll.checkpoint (
    format integer NOT NULL,
    member text NOT NULL,
    cluster bytea NOT NULL,
    lsn bigint,
    "timestamp" bytea,
    unfinished_lsn bigint,
    -- No table waits for a copy.
    complete boolean NOT NULL DEFAULT false,
    -- Each an epoch of 4 bytes and a timestamp: later writes of that epoch or an earlier one were lost in a forced failover.
    lost bytea[] NOT NULL DEFAULT '{}'
) WITH (fillfactor = 10);

-- One row: what the source's DDL depends on, besides its tables.
CREATE TABLE plimsoll.source (state text NOT NULL);
INSERT INTO plimsoll.source VALUES ('{}');

-- Each table of the source. One without table_name is not replicated, or not copied yet.
CREATE TABLE plimsoll.tables (
    source_database text COLLATE "C",
    source_table text COLLATE "C",
    table_schema text,
    table_name text,
    stale text,
    definition text NOT NULL,
    layout text,
    PRIMARY KEY (source_database, source_table)
);

-- A publication FOR ALL TABLES would otherwise make the updates fail.
ALTER TABLE plimsoll.checkpoint REPLICA IDENTITY FULL;
ALTER TABLE plimsoll.source REPLICA IDENTITY FULL;

GRANT USAGE ON SCHEMA "plimsoll" TO PUBLIC;
GRANT SELECT ON plimsoll.checkpoint TO PUBLIC;

CREATE OR REPLACE FUNCTION plimsoll.crc32(bytes bytea) RETURNS bytea
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog AS $$
DECLARE
    crc bigint := 4294967295;
BEGIN
    FOR at IN 0 .. length(bytes) - 1 LOOP
        crc := crc # get_byte(bytes, at);
        FOR step IN 1 .. 8 LOOP
            crc := (crc >> 1) # (3988292384 * (crc & 1));
        END LOOP;
    END LOOP;
    RETURN substr(int8send(crc # 4294967295), 5);
END $$;

GRANT EXECUTE ON FUNCTION plimsoll.crc32 TO PUBLIC;
