SELECT format('ALTER TABLE %I.%I', n.nspname, r.relname) AS alter_object,
       quote_ident(c.conname) AS name,
       pg_catalog.pg_get_constraintdef(c.oid) AS definition,
       c.oid AS oid,
       n.nspname AS object_schema,
       r.relname AS object_name
FROM pg_catalog.pg_constraint AS c
JOIN pg_catalog.pg_class AS r ON r.oid = c.conrelid
JOIN pg_catalog.pg_namespace AS n ON n.oid = r.relnamespace
WHERE c.contype = 'f' AND c.conparentid = 0 AND c.convalidated AND pg_catalog.pg_has_role(r.relowner, 'USAGE')
  AND EXISTS (SELECT FROM pg_catalog.pg_extension AS x WHERE c.conrelid = ANY (x.extconfig))
