-- Selects the tables, with what decides how a fence guards each. pg_cron writes its history by itself.
SELECT c.oid, c.oid::regclass AS reference, n.nspname AS schema, c.relname AS name, pg_get_userbyid(c.relowner) AS owner,
    has_table_privilege(c.oid, 'UPDATE, DELETE, TRUNCATE') AND has_schema_privilege(n.oid, 'USAGE') AS may_lock,
    has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE') AND NOT row_security_active(c.oid)
        AS may_read,
    EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e')) AS is_of_extension,
    EXISTS (SELECT FROM pg_extension WHERE c.oid = ANY (extconfig)) AS is_configuration
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384
    AND (n.nspname, c.relname) <> ('cron', 'job_run_details')
ORDER BY c.oid
