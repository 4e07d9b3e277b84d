SELECT count(*) AS missing
FROM {target} t
WHERE t.holdfast_applies
  AND t.holdfast_action <> 'delete'
  AND t.{column} <> 0
  AND NOT EXISTS (SELECT FROM pg_largeobject_metadata o WHERE o.oid = t.{column})
  AND NOT {is_staged}
  -- Such a column may also name a table or a type.
  AND NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = t.{column})
  AND NOT EXISTS (SELECT FROM pg_type y WHERE y.oid = t.{column})
