SELECT pg_catalog.concat(n.nspname, '.', c.relname, '.', a.attname) AS name
FROM pg_catalog.pg_attribute a
JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_catalog.pg_attrdef d ON (d.adrelid, d.adnum) = (a.attrelid, a.attnum)
WHERE c.oid >= 16384
  AND c.relkind IN ('r', 'p')
  AND NOT c.relispartition
  AND a.attnum > 0
  AND (a.atttypid = ANY ('{xid, xid8, pg_snapshot, txid_snapshot}'::pg_catalog.regtype[])
    -- Printing the default would lock its table.
    OR d.adbin::pg_catalog.text ~ pg_catalog.format(':funcid (%s|%s) ',
        'pg_catalog.txid_current'::pg_catalog.regproc::pg_catalog.oid,
        'pg_catalog.pg_current_xact_id'::pg_catalog.regproc::pg_catalog.oid))
ORDER BY 1
