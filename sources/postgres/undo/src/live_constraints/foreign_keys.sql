SELECT {operator_columns},
       f.oid AS oid,
       f.confmatchtype = 'f' AS matches_fully,
       to_jsonb(f) ->> 'conperiod' IS NOT DISTINCT FROM 'true' AS has_period,
       f.confdeltype NOT IN ('a', 'r') AS cascades_deletions,
       f.confdeltype = 'n' AND cardinality(f.conkey) = 1 AS leaves_null,
       f.confupdtype NOT IN ('a', 'r') AS cascades_updates,
       pa.attname::text AS parent_column,
       p.oid AS parent_oid,
       pn.nspname::text AS parent_schema,
       p.relname::text AS parent_name,
       p.relkind = 'p' AS parent_is_partitioned,
       ca.attname::text AS child_column,
       c.oid AS child_oid,
       cn.nspname::text AS child_schema,
       c.relname::text AS child_name,
       c.relkind = 'p' AS child_is_partitioned
FROM pg_constraint f
CROSS JOIN generate_subscripts(f.conkey, 1) k
JOIN pg_operator o ON o.oid = f.conpfeqop[k]
JOIN pg_class p ON p.oid = f.confrelid
JOIN pg_namespace pn ON pn.oid = p.relnamespace
JOIN pg_class c ON c.oid = f.conrelid
JOIN pg_namespace cn ON cn.oid = c.relnamespace
JOIN pg_attribute pa ON (pa.attrelid, pa.attnum) = (p.oid, f.confkey[k])
JOIN pg_attribute ca ON (ca.attrelid, ca.attnum) = (c.oid, f.conkey[k])
LEFT JOIN pg_collation co ON co.oid = pa.attcollation AND pa.attcollation <> ca.attcollation
WHERE f.contype = 'f'
  AND f.conparentid = 0
  AND (p.oid = ANY ($1) OR c.oid = ANY ($1))
  AND to_jsonb(f) ->> 'conenforced' IS DISTINCT FROM 'false'
ORDER BY f.oid, k
