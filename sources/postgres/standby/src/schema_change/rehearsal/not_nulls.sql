SELECT nspname AS schema, relname AS table_name, attname AS column_name, conname AS name
FROM pg_constraint
JOIN pg_class c ON c.oid = conrelid
JOIN pg_namespace n ON n.oid = relnamespace
JOIN pg_attribute ON (attrelid, attnum) = (conrelid, conkey[1])
WHERE contype = 'n' AND c.oid >= 16384
