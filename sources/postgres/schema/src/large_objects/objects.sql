SELECT oid,
       pg_get_userbyid(lomowner) AS owner,
       lomacl IS NOT NULL AS has_grants,
       obj_description(oid, 'pg_largeobject') AS comment
FROM pg_catalog.pg_largeobject_metadata
WHERE oid > {after}
ORDER BY oid
LIMIT {limit}
