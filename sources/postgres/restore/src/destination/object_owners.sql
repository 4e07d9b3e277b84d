SELECT i.type IN ('table', 'materialized view', 'large object') AS holds_rows,
       i.schema AS schema,
       i.name AS name,
       r.rolname AS owner,
       r.rolsuper AS is_of_superuser
FROM ({objects}) AS o
CROSS JOIN pg_catalog.pg_identify_object(o.class, o.oid, 0) AS i
JOIN pg_catalog.pg_roles AS r ON r.oid = COALESCE(
    (SELECT s.refobjid
     FROM pg_catalog.pg_shdepend AS s
     WHERE s.dbid = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())
       AND (s.classid, s.objid, s.deptype) = (o.class, o.oid, 'o')),
    10)
WHERE i.type NOT IN ('extension', 'schema', 'publication')
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS d
                  WHERE (d.classid, d.objid, d.objsubid) = (o.class, o.oid, 0) AND d.deptype IN ('a', 'i'))
LIMIT {limit} + 1
