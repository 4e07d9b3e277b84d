SELECT o.object, o.description, live.is_there,
       CASE
           WHEN NOT live.is_there THEN 'write'
           WHEN {is_as_before} THEN 'keep'
           WHEN {is_as_after} AND {is_own} THEN 'write'
           ELSE 'conflict'
       END AS verdict
FROM pg_temp.holdfast_objects o,
     LATERAL (SELECT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata m WHERE m.oid = o.object)) live (is_there)
WHERE o.object IN ({named})
