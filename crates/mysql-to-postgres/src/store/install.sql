CREATE SCHEMA IF NOT EXISTS plimsoll;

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

GRANT USAGE ON SCHEMA plimsoll TO PUBLIC;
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

-- A procedure, because a function could be called inside the reading statement, whose snapshot is older than the wait.
CREATE OR REPLACE PROCEDURE plimsoll.wait_for(token text, timeout interval DEFAULT '5 seconds')
LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    started timestamptz := clock_timestamp();
    body bytea;
    applied plimsoll.checkpoint;
    lost bytea;
BEGIN
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RAISE 'plimsoll.wait_for cannot run at isolation level %, whose snapshot is taken before the wait',
            upper(current_setting('transaction_isolation'))
            USING ERRCODE = 'invalid_transaction_state', HINT = 'Call it in READ COMMITTED, then begin the transaction.';
    END IF;
    IF token ~ '^a[A-Za-z0-9_-]{26}[AEIMQUYcgkosw048]$' THEN
        body := decode(translate(substr(token, 2), '-_', '+/') || '=', 'base64');
    END IF;
    IF body IS NULL OR plimsoll.crc32('a'::bytea || substr(body, 1, 16)) <> substr(body, 17) THEN
        RAISE 'the token is malformed; pass exactly what /v1/token or SHOW PLIMSOLL TIMESTAMP returned'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    SELECT * INTO STRICT applied FROM plimsoll.checkpoint;
    IF plimsoll.crc32(applied.cluster) <> substr(body, 1, 4) THEN
        RAISE 'the token is from another cluster, or from this one before it was recreated'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    WHILE (applied.complete AND applied."timestamp" >= substr(body, 9, 8)) IS NOT TRUE LOOP
        IF clock_timestamp() >= started + coalesce(timeout, '5 seconds') THEN
            RAISE 'timeout: the replica has not applied the token''s transaction%',
                CASE WHEN applied.complete THEN '' ELSE ', because tables are being copied' END
                USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Read from the source, and see plimsoll status.';
        END IF;
        PERFORM pg_sleep(CASE WHEN clock_timestamp() < started + '100 ms' THEN 0.001 ELSE 0.01 END);
        SELECT * INTO STRICT applied FROM plimsoll.checkpoint;
    END LOOP;
    FOREACH lost IN ARRAY applied.lost LOOP
        IF substr(body, 5, 4) <= substr(lost, 1, 4) AND substr(body, 9, 8) > substr(lost, 5) THEN
            RAISE 'the token''s writes may have been lost in a forced failover; check for them and get a new token'
                USING ERRCODE = 'invalid_parameter_value';
        END IF;
    END LOOP;
END $$;

GRANT EXECUTE ON FUNCTION plimsoll.crc32 TO PUBLIC;
GRANT EXECUTE ON PROCEDURE plimsoll.wait_for TO PUBLIC;
