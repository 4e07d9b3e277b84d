-- Selects the OIDs of the logged tables that have only gained rows since a slot's snapshot. A truncation, a rewrite
-- and a rename write the row in pg_class. Schemas are ignored, because a line may have an older name of one.
WITH written (name) AS MATERIALIZED (
    SELECT DISTINCT pg_catalog.substring(pg_catalog.left(data, 400), '^table (.*?): (?:UPDATE|DELETE):')
    FROM pg_catalog.pg_logical_slot_peek_changes({slot}, NULL, NULL)
)
SELECT pg_catalog.string_agg(c.oid::pg_catalog.text, ' ')
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_am m ON m.oid = c.relam AND m.amname = 'heap'
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
CROSS JOIN pg_catalog.concat('.', pg_catalog.quote_ident(c.relname)) AS ending
WHERE c.relkind = 'r' AND c.relpersistence = 'p'
  AND pg_catalog.strpos(pg_catalog.concat(n.nspname, c.relname), ':') = 0
  AND pg_catalog.age(c.xmin) NOT BETWEEN 0 AND pg_catalog.age('{oldest_running}'::pg_catalog.xid)
  AND NOT EXISTS (SELECT FROM written w WHERE pg_catalog.right(w.name, pg_catalog.length(ending)) = ending)
