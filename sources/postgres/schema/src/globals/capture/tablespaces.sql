SELECT spcname AS name,
       pg_get_userbyid(spcowner) AS owner,
       pg_tablespace_location(oid) AS location,
       array_to_json(spcoptions) AS options,
       {grants} AS grants,
       shobj_description(oid, 'pg_tablespace') AS comment
FROM pg_catalog.pg_tablespace
WHERE spcname !~ '^pg_'
ORDER BY spcname COLLATE "C"
