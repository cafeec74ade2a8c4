-- At most one row. The agent commits a new number in "asked", asks the source for its latest commit, and stores the
-- answer with that number. Unlogged, so that no publication includes it.
CREATE UNLOGGED TABLE IF NOT EXISTS plimsoll.latest_commit (
    one boolean PRIMARY KEY DEFAULT true,
    asked bigint NOT NULL DEFAULT 1,
    answered bigint,
    "timestamp" bytea
);
GRANT SELECT ON plimsoll.latest_commit TO PUBLIC;

-- Covers all that the source had committed before this call. NULL at the deadline, and on a standby, which has no agent.
-- An advisory lock calls the agent, because the caller's transaction may be read-only, and has not committed.
CREATE OR REPLACE FUNCTION plimsoll.latest_timestamp(deadline timestamptz) RETURNS bytea
LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    earlier bigint;
    latest bytea;
BEGIN
    IF pg_is_in_recovery() THEN
        RETURN NULL;
    END IF;
    SELECT coalesce(max(asked), 0) INTO earlier FROM plimsoll.latest_commit;
    WHILE latest IS NULL AND clock_timestamp() < deadline LOOP
        PERFORM pg_try_advisory_xact_lock_shared('plimsoll.latest_commit'::regclass::oid::int, 0), pg_sleep(0.002);
        SELECT "timestamp" INTO latest FROM plimsoll.latest_commit WHERE answered > earlier;
    END LOOP;
    -- Rolls this block back, which releases the lock before the caller's transaction ends.
    RAISE SQLSTATE 'PL001';
EXCEPTION WHEN SQLSTATE 'PL001' THEN
    RETURN latest;
END $$;
GRANT EXECUTE ON FUNCTION plimsoll.latest_timestamp TO PUBLIC;

-- Reads a header as token_list.rs does.
-- A procedure, because a function could be called inside the reading statement, whose snapshot is older than the wait.
CREATE OR REPLACE PROCEDURE plimsoll.wait_for_tables(token text, tables text[], timeout interval DEFAULT '5 seconds')
LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    started timestamptz := clock_timestamp();
    is_list boolean := split_part(token, '.', 1) IN ('b', 'c') OR token ~ '^(a_{27}|none)$';
    has_malformed boolean := false;
    entry text;
    fields bytea;
    body bytea;
    applied record;
    lost bytea;
BEGIN
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RAISE 'plimsoll.wait_for cannot run at isolation level %, whose snapshot is taken before the wait',
            upper(current_setting('transaction_isolation'))
            USING ERRCODE = 'invalid_transaction_state', HINT = 'Call it in READ COMMITTED, then begin the transaction.';
    END IF;
    SELECT *, plimsoll.obstacle(tables, complete) INTO STRICT applied FROM plimsoll.checkpoint;
    FOREACH entry IN ARRAY CASE WHEN is_list IS NOT TRUE THEN ARRAY[token]
        WHEN length(token) <= 233 AND token !~ 'a_{27}' THEN (string_to_array(token, '.'))[2:] ELSE '{}' END
    LOOP
        fields := CASE WHEN entry ~ '^a[A-Za-z0-9_-]{26}[AEIMQUYcgkosw048]$'
            THEN decode(translate(substr(entry, 2), '-_', '+/') || '=', 'base64') END;
        IF fields IS NULL OR plimsoll.crc32('a'::bytea || substr(fields, 1, 16)) <> substr(fields, 17) THEN
            has_malformed := true;
        ELSIF plimsoll.crc32(applied.cluster) = substr(fields, 1, 4) AND (substr(fields, 9, 8) <= substr(body, 9, 8)) IS NOT TRUE THEN
            body := fields;
        END IF;
    END LOOP;
    IF body IS NULL AND has_malformed THEN
        RAISE 'the token is malformed; pass exactly what /v1/token or SHOW PLIMSOLL TIMESTAMP returned'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF body IS NULL AND is_list THEN
        timeout := greatest(coalesce(timeout, '5 seconds'), '250 ms');
        -- With the highest epoch, which no forced failover has lost.
        body := int8send(-1) || plimsoll.latest_timestamp(started + timeout);
        IF body IS NULL THEN
            RAISE 'timeout: the header has no token of this cluster, and the source''s agent has not confirmed its latest commit'
                USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Read from the source, and see plimsoll status.';
        END IF;
        SELECT *, plimsoll.obstacle(tables, complete) INTO STRICT applied FROM plimsoll.checkpoint;
    ELSIF body IS NULL THEN
        RAISE 'the token is from another cluster, or from this one before it was recreated'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    WHILE (applied.obstacle IS NULL AND applied."timestamp" >= substr(body, 9, 8)) IS NOT TRUE LOOP
        IF applied.complete AND applied."timestamp" >= substr(body, 9, 8) AND applied.obstacle LIKE '% is not a replicated table' THEN
            RAISE '%', applied.obstacle
                USING ERRCODE = 'undefined_table', HINT = 'Write database.table as the source names it, without quotes.';
        END IF;
        IF clock_timestamp() >= started + coalesce(timeout, '5 seconds') THEN
            RAISE 'timeout: the replica has not applied the token''s transaction%', coalesce(', because ' || applied.obstacle, '')
                USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Read from the source, and see plimsoll status.';
        END IF;
        PERFORM pg_sleep(CASE WHEN clock_timestamp() < started + '100 ms' THEN 0.001 ELSE 0.01 END);
        SELECT *, plimsoll.obstacle(tables, complete) INTO STRICT applied FROM plimsoll.checkpoint;
    END LOOP;
    FOREACH lost IN ARRAY applied.lost LOOP
        IF substr(body, 5, 4) <= substr(lost, 1, 4) AND substr(body, 9, 8) > substr(lost, 5) THEN
            RAISE 'the token''s writes may have been lost in a forced failover; check for them and get a new token'
                USING ERRCODE = 'invalid_parameter_value';
        END IF;
    END LOOP;
END $$;

CREATE OR REPLACE PROCEDURE plimsoll.wait_for(token text, timeout interval DEFAULT '5 seconds')
LANGUAGE plpgsql SET search_path = pg_catalog AS $$
BEGIN
    CALL plimsoll.wait_for_tables(token, NULL, timeout);
END $$;

-- For a database that several clusters share. A header that can have lost this cluster's token waits for its latest commit.
CREATE OR REPLACE PROCEDURE plimsoll.wait_if_listed(header text, timeout interval DEFAULT '5 seconds')
LANGUAGE plpgsql SET search_path = pg_catalog AS $$
BEGIN
    IF header ~ '^(a[A-Za-z0-9_-]{27}|b(\.a[A-Za-z0-9_-]{27}){0,8})$' AND header !~ 'a_{27}' THEN
        PERFORM FROM unnest(string_to_array(header, '.')) entry, plimsoll.checkpoint
            WHERE CASE WHEN entry <> 'b'
                THEN substr(decode(translate(substr(entry, 2, 8), '-_', '+/'), 'base64'), 1, 4) = plimsoll.crc32(cluster) END;
        IF NOT FOUND THEN
            RETURN;
        END IF;
    END IF;
    CALL plimsoll.wait_for_tables(header, NULL, timeout);
END $$;

GRANT EXECUTE ON PROCEDURE plimsoll.wait_if_listed TO PUBLIC;
