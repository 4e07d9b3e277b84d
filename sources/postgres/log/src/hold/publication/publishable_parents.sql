{with_unkeyed_tree}
SELECT c.oid
FROM pg_catalog.pg_class c
WHERE c.oid = ANY ($1)
  AND c.oid NOT IN (SELECT oid FROM tree)
  AND ({is_identified})
  AND pg_catalog.pg_has_role(c.relowner, 'USAGE')
  -- From version 18, a published table with a generated column in its key cannot be updated.
  AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_index i
      JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid
      WHERE i.indrelid = c.oid AND i.indisprimary AND a.attnum = ANY (i.indkey) AND a.attgenerated <> '')
