SELECT count(*) AS relations,
       coalesce(min(c.relfilenode), 0) AS file_node_in_snapshot,
       coalesce(pg_catalog.pg_relation_filenode($1::oid::pg_catalog.regclass), 0) AS current_file_node,
       {has_expressions} AS has_expressions
FROM pg_catalog.pg_class c
WHERE c.oid = $1
