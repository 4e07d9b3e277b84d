-- What statements can change about the database that has the restored one's name. No row if there is none.
SELECT ROW(
        datdba, datacl, datconnlimit, datallowconn, datistemplate,
        pg_catalog.shobj_description(oid, 'pg_database'),
        ARRAY(
            SELECT ROW(setrole, setconfig) FROM pg_catalog.pg_db_role_setting
            WHERE setdatabase = old.oid ORDER BY setrole
        )
    )::text
FROM pg_catalog.pg_database old
WHERE datname = {name} AND datname <> pg_catalog.current_database()
