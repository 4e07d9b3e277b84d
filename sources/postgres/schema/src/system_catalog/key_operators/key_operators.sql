SELECT pg_catalog.quote_ident(n.nspname) || '.' || o.oprname AS name
FROM pg_catalog.pg_index i
CROSS JOIN LATERAL pg_catalog.unnest(i.indclass::pg_catalog.oid[]) WITH ORDINALITY AS c(class, nth)
JOIN pg_catalog.pg_opclass oc ON oc.oid = c.class
-- Strategy 3 of a B-tree is equality.
JOIN pg_catalog.pg_amop ao
  ON ao.amopfamily = oc.opcfamily AND ao.amopstrategy = 3
 AND ao.amoplefttype = oc.opcintype AND ao.amoprighttype = oc.opcintype
JOIN pg_catalog.pg_operator o ON o.oid = ao.amopopr
JOIN pg_catalog.pg_namespace n ON n.oid = o.oprnamespace
JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
WHERE i.indrelid = {table}
  AND CASE t.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END
ORDER BY c.nth
