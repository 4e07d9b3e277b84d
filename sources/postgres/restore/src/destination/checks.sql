SELECT CASE WHEN c.contypid <> 0
           THEN (SELECT format('ALTER DOMAIN %I.%I', n.nspname, t.typname)
                 FROM pg_catalog.pg_type AS t JOIN pg_catalog.pg_namespace AS n ON n.oid = t.typnamespace
                 WHERE t.oid = c.contypid)
           ELSE (SELECT format('ALTER TABLE %I.%I', n.nspname, r.relname)
                 FROM pg_catalog.pg_class AS r JOIN pg_catalog.pg_namespace AS n ON n.oid = r.relnamespace
                 WHERE r.oid = c.conrelid)
       END AS alter_object,
       quote_ident(c.conname) AS name,
       pg_catalog.pg_get_constraintdef(c.oid) AS definition,
       c.oid AS oid,
       COALESCE((SELECT n.nspname
                 FROM pg_catalog.pg_namespace AS n JOIN pg_catalog.pg_class AS r ON r.relnamespace = n.oid
                 WHERE r.oid = c.conrelid),
                (SELECT n.nspname
                 FROM pg_catalog.pg_namespace AS n JOIN pg_catalog.pg_type AS t ON t.typnamespace = n.oid
                 WHERE t.oid = c.contypid)) AS object_schema,
       COALESCE((SELECT r.relname FROM pg_catalog.pg_class AS r WHERE r.oid = c.conrelid),
                (SELECT t.typname FROM pg_catalog.pg_type AS t WHERE t.oid = c.contypid)) AS object_name
FROM pg_catalog.pg_constraint AS c
WHERE c.contype = 'c' AND c.coninhcount = 0 AND c.convalidated AND c.oid >= 16384
  AND pg_catalog.pg_has_role(
      COALESCE((SELECT r.relowner FROM pg_catalog.pg_class AS r WHERE r.oid = c.conrelid),
               (SELECT t.typowner FROM pg_catalog.pg_type AS t WHERE t.oid = c.contypid)),
      'USAGE')
  AND NOT (pg_catalog.getdatabaseencoding() = 'SQL_ASCII' AND pg_catalog.pg_get_constraintdef(c.oid) ~ '[^\x01-\x7F]')
  AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_depend AS e
      WHERE e.deptype = 'e' AND e.objid IN (c.conrelid, c.contypid)
        AND e.classid IN ('pg_catalog.pg_class'::pg_catalog.regclass, 'pg_catalog.pg_type'::pg_catalog.regclass))
