-- The tables with a foreign key, or with one that refers to them. $1 has a table, and those that it is a partition of.
SELECT n.nspname || '.' || c.relname AS name, pg_catalog.bool_or(link.other = ANY ($1)) AS is_linked
FROM pg_catalog.pg_constraint k,
     LATERAL (VALUES (k.conrelid, k.confrelid), (k.confrelid, k.conrelid)) AS link (own, other)
JOIN pg_catalog.pg_class c ON c.oid = link.own
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE k.contype = 'f'
GROUP BY 1
