DECLARE
    former_role text := pg_catalog.current_setting('role');
    lacks boolean;
BEGIN
    IF NOT pg_catalog.pg_has_role({owner}, 'USAGE') THEN
        RETURN;
    END IF;
    lacks := NOT pg_catalog.has_database_privilege({owner}, pg_catalog.current_database(), 'CREATE');
    IF lacks THEN
        EXECUTE pg_catalog.format('GRANT CREATE ON DATABASE %I TO %I', pg_catalog.current_database(), {owner});
    END IF;
    PERFORM pg_catalog.set_config('role', {owner}, true);
    EXECUTE {definition};
    PERFORM pg_catalog.set_config('role', former_role, true);
    IF lacks THEN
        EXECUTE pg_catalog.format('REVOKE CREATE ON DATABASE %I FROM %I', pg_catalog.current_database(), {owner});
    END IF;
EXCEPTION WHEN OTHERS THEN
    NULL;
END
