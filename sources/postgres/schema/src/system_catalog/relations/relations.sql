SELECT c.oid,
       n.nspname::text AS schema,
       c.relname::text AS name,
       c.relfilenode AS file_node,
       c.relkind AS kind,
       c.relpersistence AS persistence,
       c.relreplident AS replica_identity,
       pg_catalog.pg_get_userbyid(c.relowner)::text AS owner,
       coalesce(pg_catalog.pg_has_role(c.relowner, 'USAGE'), false) AS is_owner,
       coalesce(pg_catalog.has_table_privilege(c.oid, 'SELECT'), true) AS may_select,
       coalesce(pg_catalog.has_schema_privilege(n.oid, 'USAGE'), true) AS may_use_schema,
       c.relkind = 'r' AND coalesce(pg_catalog.row_security_active(c.oid), false) AS has_row_security,
       h.inhparent AS partition_of,
       c.relhassubclass AND c.relkind = 'r' AS has_children,
       coalesce(am.amname = 'heap', false) AS is_heap,
       x.oid IS NOT NULL AS is_in_extension,
       coalesce(c.oid = ANY (x.extconfig), false) AS is_extension_config,
       x.extcondition[pg_catalog.array_position(x.extconfig, c.oid)] AS extension_filter,
       k.indimmediate AS is_key_immediate,
       CASE WHEN k.indexrelid IS NOT NULL THEN ARRAY(
           SELECT k.indkey[i]::int2 FROM pg_catalog.generate_series(0, k.indnkeyatts - 1) AS i ORDER BY i
       ) END AS key_columns,
       CASE WHEN c.relkind = 'r' THEN c.relpages ELSE 0 END
           * pg_catalog.current_setting('block_size')::int8 AS estimated_bytes,
       -- Without a usable key, find the narrowest unique index that could become the replica identity.
       CASE WHEN k.indimmediate IS NOT TRUE THEN (
           SELECT uc.relname::text
           FROM pg_catalog.pg_index u
           JOIN pg_catalog.pg_class uc ON uc.oid = u.indexrelid
           JOIN pg_catalog.pg_am ua ON ua.oid = uc.relam AND ua.amname = 'btree'
           WHERE u.indrelid = c.oid
             AND u.indisunique AND u.indimmediate AND u.indisvalid AND u.indpred IS NULL
             AND u.indnkeyatts = (
                 SELECT count(*)
                 FROM pg_catalog.generate_series(0, u.indnkeyatts - 1) AS i
                 JOIN pg_catalog.pg_attribute a
                   ON a.attrelid = c.oid AND a.attnum = u.indkey[i] AND a.attnotnull AND a.attgenerated = '')
           ORDER BY u.indnkeyatts, u.indexrelid
           LIMIT 1
       ) END AS identity_candidate
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_catalog.pg_am am ON am.oid = c.relam
LEFT JOIN pg_catalog.pg_inherits h ON h.inhrelid = c.oid AND c.relispartition
LEFT JOIN pg_catalog.pg_depend d
       ON d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = c.oid AND d.objsubid = 0
      AND d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass AND d.deptype = 'e'
LEFT JOIN pg_catalog.pg_extension x ON x.oid = d.refobjid
-- The key is the index of the replica identity, or else the primary key.
LEFT JOIN (pg_catalog.pg_index k
           JOIN pg_catalog.pg_class kc ON kc.oid = k.indexrelid
           JOIN pg_catalog.pg_am ka ON ka.oid = kc.relam AND ka.amname = 'btree')
       ON k.indrelid = c.oid
      AND CASE c.relreplident WHEN 'i' THEN k.indisreplident ELSE k.indisprimary END
      AND k.indisvalid AND NOT k.indisexclusion
WHERE c.relkind IN ('r', 'p', 'f', 'm')
  AND c.relpersistence <> 't'
  AND n.nspname !~ '^(pg_|holdfast_restore_)'
  AND n.nspname <> 'information_schema'
  AND ($1::oid IS NULL OR c.oid = $1)
ORDER BY c.oid
