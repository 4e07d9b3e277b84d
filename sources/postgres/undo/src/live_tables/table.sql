SELECT c.oid AS oid,
       n.nspname::text AS schema,
       c.relname::text AS name,
       ARRAY(SELECT c.oid UNION SELECT relid::oid FROM pg_partition_ancestors(c.oid)) AS ancestors,
       ARRAY(SELECT tgenabled::text FROM pg_trigger WHERE tgrelid = c.oid AND (NOT tgisinternal OR tgconstraint = 0)
             UNION
             SELECT ev_enabled::text FROM pg_rewrite WHERE ev_class = c.oid) AS trigger_modes,
       ARRAY(SELECT privilege
             FROM unnest(ARRAY['INSERT', 'UPDATE', 'DELETE']) privilege
             WHERE NOT has_table_privilege(c.oid, privilege)) AS missing_privileges,
       c.relfilenode AS file_node,
       ARRAY(SELECT format('TRIGGER %I', tgname)
             FROM pg_trigger
             WHERE tgrelid = c.oid AND (NOT tgisinternal OR tgconstraint = 0) AND tgenabled = 'O'
             UNION ALL
             SELECT format('RULE %I', rulename)
             FROM pg_rewrite
             WHERE ev_class = c.oid AND ev_enabled = 'O') AS triggers,
       pg_has_role(c.relowner, 'USAGE') AS is_owned
FROM pg_class c
JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'r' AND (c.oid = $1 OR n.nspname = $2 AND c.relname = $3)
ORDER BY c.oid <> $1
LIMIT 1
