SELECT nspname AS schema,
       relname AS name,
       index::pg_catalog.regclass AS index,
       refclassid::bigint << 32 | refobjid::bigint AS function_id,
       c.tableoid::bigint << 32 | c.oid::bigint AS table_id
FROM calls
JOIN pg_catalog.pg_class AS c ON c.oid = relation AND relkind = 'r'
JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace
