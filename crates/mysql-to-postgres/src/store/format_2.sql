-- From format 1 to 2.
UPDATE plimsoll.checkpoint SET format = 2;

-- The tables in which verify has found a difference. A new copy has another OID.
CREATE TABLE plimsoll.differences (relation regclass PRIMARY KEY);

-- What unfit_values = "replace" has changed. A row counts each time that it is written or copied.
CREATE TABLE plimsoll.replacements (
    source_database text COLLATE "C",
    source_table text COLLATE "C",
    source_column text COLLATE "C",
    count bigint NOT NULL,
    last_row text NOT NULL,
    last_value text NOT NULL,
    last_time timestamptz NOT NULL,
    PRIMARY KEY (source_database, source_table, source_column)
);

CREATE INDEX tables_by_name ON plimsoll.tables ((source_database || '.' || source_table));

-- Why these tables, or with NULL all, are not as the checkpoint says. It has the snapshot of the calling statement.
CREATE FUNCTION plimsoll.obstacle(names text[], complete boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    wanted text;
    found_table record;
BEGIN
    IF names IS NULL THEN
        RETURN CASE WHEN NOT complete THEN 'tables are being copied or have stopped'
            WHEN EXISTS (SELECT FROM plimsoll.differences JOIN pg_class ON oid = relation) THEN 'verify has found a difference' END;
    END IF;
    FOREACH wanted IN ARRAY names LOOP
        SELECT stale, EXISTS (SELECT FROM plimsoll.differences JOIN pg_class c ON c.oid = relation
                JOIN pg_namespace n ON n.oid = relnamespace WHERE (nspname, relname) = (table_schema, table_name)) AS differs
            INTO found_table FROM plimsoll.tables
            WHERE source_database || '.' || source_table = wanted AND (table_name IS NOT NULL OR stale IS NOT NULL AND NOT complete)
            ORDER BY stale IS NULL LIMIT 1;
        IF NOT FOUND THEN
            RETURN format('%s is not a replicated table', wanted);
        ELSIF found_table.stale IS NOT NULL THEN
            RETURN format('%s is being copied or has stopped', wanted);
        ELSIF found_table.differs THEN
            RETURN format('verify has found a difference in %s', wanted);
        END IF;
    END LOOP;
    RETURN NULL;
END $$;

GRANT EXECUTE ON FUNCTION plimsoll.obstacle TO PUBLIC;
